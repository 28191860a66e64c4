//! Checks the tunnel against the state machine laws, such as determinism and bounded buffers.

use pico_laws::laws::{self, tunnel::Tunnel};
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pico_support::effort::cases(3000)))]

    #[test]
    fn tunnel_upholds_the_state_machine_invariants(
        choices in prop::collection::vec(any::<u8>(), 0..1500),
    ) {
        laws::hold::<Tunnel>(&choices);
    }
}
