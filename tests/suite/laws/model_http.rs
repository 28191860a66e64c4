//! The incremental HTTP/1 state machines agree with a simple reference parser that reads its whole
//! input at once.

use pico_core::Limits;
use pico_laws::fuzz;
use pico_laws::model::http::against;
use proptest::prelude::*;
use std::fs;
use std::path::Path;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pico_support::effort::cases(20_000)))]

    #[test]
    fn http1_parsing_agrees_with_the_reference_parser(
        bytes in proptest::collection::vec(any::<u8>(), 0..300),
    ) {
        fuzz::http1_model(&bytes);
    }
}

#[test]
fn http1_parsing_agrees_with_the_reference_parser_on_the_fuzz_corpora() {
    let corpora = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
    let limits = Limits::default();
    let mut texts = 0;
    for name in ["http1_relay", "http1_server", "http1_client", "chain"] {
        for entry in fs::read_dir(corpora.join(name)).expect("a corpus") {
            let path = entry.expect("a folder can be listed").path();
            let text = fs::read(&path).expect("a corpus file can be read");
            println!("{}", path.display());
            for seed in 0..4 {
                against::hold_server(&text, seed, &limits);
                for (method, upgrade) in [("GET", true), ("HEAD", false)] {
                    for fin in [false, true] {
                        against::hold_client(&text, method, upgrade, fin, seed, &limits);
                    }
                }
            }
            texts += 1;
        }
    }
    assert!(texts > 0);
}
