//! Runs the fuzz targets, including the checks of the state machine laws, as property tests with
//! random input.

use pico_laws::fuzz;
use proptest::prelude::*;

macro_rules! hold {
    ($($name:ident: $target:path,)*) => {
        proptest! {
            #![proptest_config(ProptestConfig::with_cases(pico_support::effort::cases(200)))]
            $(
                #[test]
                fn $name(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
                    $target(&bytes);
                }
            )*
        }
    };
}

hold! {
    proxy_chain_delivers_valid_requests_and_complete_responses: pico_sim::fuzz::chain,
    sni_is_parsed_from_a_client_hello_in_any_fragments: fuzz::client_hello,
    a_proxy_protocol_header_survives_a_round_trip: fuzz::proxy_protocol,
    invalid_management_input_changes_nothing: fuzz::management,
    dns_responses_are_bounded_and_agree_on_udp_and_tcp: fuzz::dns,
    endpoint_selection_from_headers_is_unambiguous: fuzz::endpoint,
    http1_client_upholds_the_state_machine_invariants: fuzz::http1_client,
    relayed_http1_messages_parse_the_same_at_the_next_hop: fuzz::http1_relay,
    http1_server_upholds_the_state_machine_invariants: fuzz::http1_server,
    http2_client_upholds_the_state_machine_invariants: fuzz::http2_client,
    http2_server_upholds_the_state_machine_invariants: fuzz::http2_server,
    a_masked_request_is_replayed_with_its_original_bytes: pico_tests::fuzz::inspector,
    invite_is_found_and_redacted_before_any_text: fuzz::invite,
    record_replication_upholds_the_state_machine_invariants: fuzz::records,
    rpc_upholds_the_state_machine_invariants: fuzz::rpc,
    header_block_is_unchanged_after_crossing_a_second_tunnel: fuzz::rpc_blocks,
    a_tcp_stream_ends_cleanly_only_when_it_is_complete: fuzz::tcp_stream,
    a_resumed_connection_delivers_each_byte_once: fuzz::resume,
    every_datagram_is_delivered_whole_or_counted: fuzz::udp,
    tls_peers_agree_under_fragmentation_and_corruption: fuzz::tls,
    arbitrary_bytes_from_a_tls_peer_have_a_consistent_outcome: fuzz::tls_peer,
    noise_peers_agree_under_fragmentation_and_corruption: fuzz::wire,
    websocket_client_upholds_the_state_machine_invariants: fuzz::ws_client,
    websocket_server_upholds_the_state_machine_invariants: fuzz::ws_server,
}
