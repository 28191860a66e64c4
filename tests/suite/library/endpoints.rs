//! The options of single endpoints, and how nodes list them.

use crate::library::kit::{app, request, run, send, send_on, serve};
use axum::Router;
use pico::ErrorKind;
use pico::testing::Cluster;
use tokio::net::TcpStream;

async fn get(
    cluster: &Cluster,
    (endpoint, path): (&str, &str),
    headers: &[(&'static str, &str)],
) -> http::Response<()> {
    let mut request = request("GET", path, "");
    for (name, value) in [("host", &*format!("{endpoint}.localhost"))].iter().chain(headers) {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    send_on(TcpStream::connect(cluster.addr()).await.unwrap(), request).await.map(drop)
}

#[test]
fn endpoint_options_replace_those_of_the_client_for_one_endpoint() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let client = cluster.client().set("service.access.networks", "127.0.0.0/8");
        let client = client.set("service.access.methods", "GET").build().unwrap();
        for endpoint in [
            client.endpoint("admin").basic_auth("a", "b:c").basic_auth("d", "e"),
            client.endpoint("office").allow_network("192.0.2.0/24"),
            client.endpoint("shop").set("connect.tunnels", 1),
        ] {
            serve(endpoint.listen().await.unwrap(), app());
        }
        let password = [("authorization", "Basic YTpiOmM=")];
        assert_eq!(get(&cluster, ("admin", "/"), &[]).await.status(), 401);
        assert_eq!(get(&cluster, ("admin", "/"), &password).await.status(), 200);
        assert_eq!(send(cluster.addr(), request("POST", "/", "")).await.0, 405);
        assert_eq!(get(&cluster, ("office", "/"), &[]).await.status(), 403);
        assert_eq!(get(&cluster, ("shop", "/"), &[]).await.status(), 200);
    });
}

#[test]
fn standby_serves_only_after_the_sticky_listeners_have_left() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let client = cluster.client().build().unwrap();
        let named = |name: &'static str| Router::new().fallback(async move || name);
        let served_by = async || send(cluster.addr(), request("GET", "/", "")).await.1;
        serve(client.endpoint("shop").standby().listen().await.unwrap(), named("standby"));
        let mut primaries = Vec::new();
        for name in ["one", "two"] {
            let listener = client.endpoint("shop").sticky().listen().await.unwrap();
            primaries.push(serve(listener, named(name)));
        }
        // A listener is online slightly before every worker has its route.
        let mut recent = Vec::new();
        while recent.len() < 20 {
            let name = served_by().await;
            if name == "standby" || recent.last().is_some_and(|last| *last != name) {
                recent.clear();
            }
            recent.push(name);
        }
        for primary in primaries {
            primary.abort();
        }
        while served_by().await != "standby" {}
    });
}

#[test]
fn private_endpoint_admits_only_clients_that_opened_its_link() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let client = cluster.client().build().unwrap();
        let listener = client.endpoint("shop").private().listen().await.unwrap();
        let link: http::Uri = listener.private_link().unwrap().parse().unwrap();
        assert_eq!(link.host(), Some("shop.localhost"));
        assert!(!format!("{listener:?}").contains(&link.query().unwrap()["key=".len()..]));
        serve(listener, app());
        assert!(get(&cluster, ("shop", "/"), &[]).await.status().is_client_error());
        let opened = get(&cluster, ("shop", link.path_and_query().unwrap().as_str()), &[]).await;
        let cookie = opened.headers()["set-cookie"].to_str().unwrap().split(';').next().unwrap();
        assert_eq!(get(&cluster, ("shop", "/"), &[("cookie", cookie)]).await.status(), 200);
    });
}

#[test]
fn endpoint_stays_offline_if_an_option_cannot_be_enforced() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let client = cluster.client().build().unwrap();
        let shop = || client.endpoint("shop");
        for result in [
            shop().allow_network("").listen().await,
            shop().allow_network(" ").listen().await,
            shop().allow_network("office").listen().await,
            shop().allow_account("").listen().await,
            shop().basic_auth("user", "").listen().await,
            shop().basic_auth("a:b", "hunter2").listen().await,
            shop().basic_auth("user", "hunter2").private().listen().await,
            shop().basic_auth("user", "hunter2").listen_tcp().await,
            shop().allow_account("*@example.com").listen_tcp().await,
            shop().set("service.host-header", "rewrite").listen_tcp().await,
            shop().set("connect.token", "hunter2").listen().await,
            shop().set("access.networks", "192.0.2.0/24").listen().await,
        ] {
            let error = result.unwrap_err();
            assert!(error.kind() == ErrorKind::Config && !error.to_string().contains("hunter2"));
        }
        let error = shop().allow_account("*@example.com").listen().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Rejected);
    });
}

#[test]
fn endpoints_of_one_client_are_listed_as_one_agent_with_its_product() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let client = cluster.client().product("camera", "2.1").build().unwrap();
        let _listeners = tokio::try_join!(client.listen("a"), client.listen_tcp("b")).unwrap();
        let agents = async |version: &str| {
            let mut request = request("GET", &format!("/status/agents?version={version}"), "");
            request.headers_mut().insert("host", "localhost".parse().unwrap());
            let (status, body) = send(cluster.node(0).unwrap().admin_addr(), request).await;
            assert_eq!(status, 200, "{body:?}");
            serde_json::from_slice::<serde_json::Value>(&body).unwrap()["items"].take()
        };
        while agents("camera").await[0]["endpoints_total"] != 2 {}
        let pico = env!("CARGO_PKG_VERSION");
        for filter in ["camera/2.1", "2.1", pico] {
            assert_eq!(agents(filter).await[0]["version"], format!("camera/2.1 pico/{pico}"));
        }
        assert!(agents("2.2").await[0].is_null());
    });
}
