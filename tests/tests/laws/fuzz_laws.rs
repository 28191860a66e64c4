//! Runs the fuzz targets, including the checks of the state machine laws, as property tests with
//! random input.

use pico_sim::fuzz;
use proptest::prelude::*;

macro_rules! hold {
    ($($name:ident: $target:path,)*) => {
        proptest! {
            #![proptest_config(ProptestConfig::with_cases(200))]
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
    a_chain_gives_sound_requests_and_whole_responses: fuzz::chain,
    a_server_name_is_found_in_any_fragments: fuzz::client_hello,
    a_proxy_protocol_header_survives_a_round_trip: fuzz::proxy_protocol,
    dns_responses_are_bounded_and_agree_on_udp_and_tcp: fuzz::dns,
    an_endpoint_is_named_without_a_guess: fuzz::endpoint,
    the_laws_hold_for_an_http_client: fuzz::http1_client,
    what_is_relayed_means_the_same: fuzz::http1_relay,
    the_laws_hold_for_an_http_server: fuzz::http1_server,
    the_laws_hold_for_an_http_2_client: fuzz::http2_client,
    the_laws_hold_for_an_http_2_server: fuzz::http2_server,
    a_masked_request_is_replayed_with_its_original_bytes: fuzz::inspector,
    the_laws_hold_for_records: fuzz::records,
    the_laws_hold_for_a_tunnel: fuzz::rpc,
    a_header_block_means_the_same_when_sent_on: fuzz::rpc_blocks,
    a_tcp_stream_ends_cleanly_only_when_it_is_complete: fuzz::tcp_stream,
    the_ends_of_a_wire_by_tls_agree: fuzz::tls,
    whatever_a_peer_sends_by_tls_has_one_outcome: fuzz::tls_peer,
    the_ends_of_a_wire_under_keys_agree: fuzz::wire,
    the_laws_hold_for_a_websocket_client: fuzz::ws_client,
    the_laws_hold_for_a_websocket_server: fuzz::ws_server,
}
