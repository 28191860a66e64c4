//! Checks gossip against the state machine laws, such as determinism and bounded buffers.

use pico_laws::laws::{self, gossip::Gossip, sealed::Sealed};
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pico_support::effort::cases(1000)))]

    #[test]
    fn gossip_upholds_the_state_machine_invariants(
        choices in prop::collection::vec(any::<u8>(), 0..1500),
    ) {
        laws::hold::<Gossip>(&choices);
    }

    #[test]
    fn encrypted_gossip_upholds_the_state_machine_invariants(
        choices in prop::collection::vec(any::<u8>(), 0..1500),
    ) {
        laws::hold::<Sealed>(&choices);
    }
}
