//! Checks the load generator of `pico bench` against the state machine laws, such as determinism
//! and bounded buffers.

use pico_laws::laws;
use pico_tests::bench::Load;
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pico_support::effort::of(10, 100, 1000)))]

    #[test]
    fn load_generator_upholds_the_state_machine_invariants(
        choices in prop::collection::vec(any::<u8>(), 0..1500),
    ) {
        laws::hold::<Load>(&choices);
    }
}
