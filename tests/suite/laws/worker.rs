//! Checks the worker against the state machine laws, such as determinism and bounded buffers.

use pico_laws::laws::{self, worker::Worker};
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pico_support::effort::cases(1000)))]

    #[test]
    fn worker_upholds_the_state_machine_invariants(
        choices in prop::collection::vec(any::<u8>(), 0..1500),
    ) {
        laws::hold::<Worker>(&choices);
    }
}
