//! Checks the agent against the state machine laws, such as determinism and bounded buffers.

use pico_laws::laws::{self, agent::Agent};
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pico_support::effort::cases(1000)))]

    #[test]
    fn agent_upholds_the_state_machine_invariants(
        choices in prop::collection::vec(any::<u8>(), 0..1500),
    ) {
        laws::hold::<Agent>(&choices);
    }
}
