//! HTTP challenges on a node's ports.

use crate::node::kit::{Agent, Rig};
use pico_core::host::{Address, Port};
use pico_core::internal::certificates::CertificateUpdate;
use pico_core::internal::challenges::HttpChallenges;
use pico_core::internal::server::ToControlPlane;
use pico_core::node::Message;

fn request(host: &str, token: &str) -> String {
    let fields = format!("host: {host}\r\nx-pico-endpoint: shop\r\n");
    format!("GET /.well-known/acme-challenge/{token} HTTP/1.1\r\n{fields}\r\n")
}

#[test]
fn node_answers_acme_challenges_for_managed_names_on_proxy_and_redirect_ports() {
    let mut rig = Rig::with(1, |config| config.https_port = Some(443));
    let mut agent = Agent::online(&mut rig, 0, "shop");
    let earlier = rig.accept(0, Port::Proxy);
    let mut challenges = HttpChallenges::new(["shop.test"]);
    challenges.add("shop.test", "token", "token.thumbprint");
    let update = CertificateUpdate::Challenges(challenges.into());
    rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Certificates(update)));

    for (token, status, end) in [("token", 200, "\r\n\r\ntoken.thumbprint"), ("other", 404, "}\n")]
    {
        for client in [earlier, rig.accept(0, Port::Proxy), rig.accept(0, Port::Redirect)] {
            rig.receive(client, request("shop.test", token).as_bytes());
            let text = rig.text(client);
            assert!(
                text.starts_with(&format!("HTTP/1.1 {status} ")) && text.ends_with(end),
                "{text}"
            );
        }
    }
    assert_eq!(rig.calls(), 0);

    // A service can still obtain the certificate for a name that the node does not manage.
    let client = rig.accept(0, Port::Redirect);
    rig.receive(client, request("other.test", "token").as_bytes());
    assert!(rig.text(client).starts_with("HTTP/1.1 301 "));
    rig.ask(0, &request("other.test", "token"));
    assert_eq!(agent.called(&mut rig).1.target(), b"/.well-known/acme-challenge/token");
}
