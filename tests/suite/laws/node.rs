//! Checks a node's control plane against the state machine laws, such as determinism and bounded
//! buffers.

use pico_laws::laws::{self, node::Node};
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pico_support::effort::cases(1000)))]

    #[test]
    fn node_upholds_the_state_machine_invariants(
        choices in prop::collection::vec(any::<u8>(), 0..1500),
    ) {
        laws::hold::<Node>(&choices);
    }
}
