//! Checks the state machine of `pico forward` against the state machine laws.

use pico_laws::laws::{self, forward::Forward};
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pico_support::effort::cases(500)))]

    #[test]
    fn tcp_forwarder_upholds_the_state_machine_invariants(
        choices in prop::collection::vec(any::<u8>(), 0..600),
    ) {
        laws::hold::<Forward>(&choices);
    }
}
