//! The two ends of a real tunnel behave like the reference model of a tunnel.

use pico_laws::fuzz;
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pico_support::effort::cases(4000)))]

    #[test]
    fn connected_rpc_machines_match_the_reference_model(
        bytes in proptest::collection::vec(any::<u8>(), 0..1500),
    ) {
        fuzz::rpc_model(&bytes);
    }

    #[test]
    fn connected_tunnels_match_the_reference_model(
        bytes in proptest::collection::vec(any::<u8>(), 0..1500),
    ) {
        fuzz::tunnel_model(&bytes);
    }
}
