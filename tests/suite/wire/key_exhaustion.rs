//! Tests the limit on the number of records that a TLS 1.2 key may protect (`spec/tls.md`). Traffic
//! must move to a new connection before the limit, without losing requests. The tests lower the
//! limit.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use crate::wire::kit::Authority;
use pico_core::agent::{self, AgentMachine, ListenerOptions, Options};
use pico_core::host::{self, Address, Host, Port};
use pico_core::id::WorkerId;
use pico_core::log_event::LogEvent;
use pico_core::node::{self, ControlPlane, Worker};
use pico_core::rpc::Identity;
use pico_core::{Limits, Seed};
use pico_io::driver::{Driver, DriverConfig, mail::Mailboxes};
use pico_io::sys::{clock::Clock, listen};
use pico_io::transport::stream::{DialProfile, TransportFactory};
use pico_io::transport::tls::{Profile, TlsPort};
use pico_shell::{LogSink, Platform};
use pico_support::e2e::{Client, Head, PATIENCE, Service};
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::version::TLS12;
use rustls::{
    CipherSuiteCommon, ClientConfig, ClientConnection, ServerConfig, StreamOwned,
    SupportedCipherSuite, Tls12CipherSuite,
};
use std::io::{BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread::{JoinHandle, spawn};
use std::time::Duration;

pico_support::on_each_platform!(
    client_gets_connection_close_before_the_tls_key_is_exhausted,
    tunnel_is_replaced_before_the_tls_key_of_the_node_is_exhausted,
    tunnel_is_replaced_before_the_tls_key_of_the_agent_is_exhausted,
);

/// The lowered limit on records per key, for the side whose key is to be exhausted.
const FEW: u64 = 200;

/// Returns the default crypto provider, with TLS 1.2 keys limited to `records` records.
pub(crate) fn provider(records: u64) -> Arc<CryptoProvider> {
    let mut provider = default_provider();
    for suite in &mut provider.cipher_suites {
        if let SupportedCipherSuite::Tls12(usual) = suite {
            let CipherSuiteCommon { suite: name, hash_provider, .. } = usual.common;
            let common =
                CipherSuiteCommon { suite: name, hash_provider, confidentiality_limit: records };
            let (prf_provider, kx, sign) = (usual.prf_provider, usual.kx, usual.sign);
            let aead_alg = usual.aead_alg;
            let short = Tls12CipherSuite { common, prf_provider, kx, sign, aead_alg };
            *suite = SupportedCipherSuite::Tls12(Box::leak(Box::new(short)));
        }
    }
    Arc::new(provider)
}

fn server(ca: &Authority, records: u64) -> Arc<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(provider(records));
    let builder = builder.with_protocol_versions(&[&TLS12]).unwrap().with_no_client_auth();
    let shown = ca.issue(&["localhost"]);
    builder.with_single_cert(shown.chain(), shown.key()).unwrap().into()
}

fn client(ca: &Authority, records: u64) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(provider(records));
    let builder = builder.with_protocol_versions(&[&TLS12]).unwrap();
    builder.with_root_certificates(ca.roots()).with_no_client_auth().into()
}

/// A node with TLS on its proxy port or upstream port, together with an agent and a service.
struct Rig {
    proxy: SocketAddr,
    log_events: Receiver<LogEvent>,
    stop: Box<dyn Fn()>,
    threads: Vec<JoinHandle<()>>,
    _service: Service,
}

impl Rig {
    /// Starts a node with TLS on `ports`, and an agent that uses TLS if `dials` is set.
    fn start<P: Platform>(ports: &[(Port, Arc<ServerConfig>)], dials: Option<Profile>) -> Self {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let [proxy, upstream] = [(); 2].map(|()| listen::bind(any).unwrap());
        let [at_proxy, at_upstream] = [&proxy, &upstream].map(|port| port.local_addr().unwrap());
        let service = Service::start("service");
        let clock = Clock::start();
        let (began, seed) = (clock.now(), Seed::from_u64(1));
        let mut config = pico_sim::defaults::single_server();
        config.drain_delay = Duration::ZERO;
        config.is_drain_delay_set = true;
        let (nodes, agents) = (Mailboxes::new(1), Mailboxes::new(1));
        let me = Address::Worker(WorkerId(0));
        let quiet: LogSink = Arc::new(|_| ());

        let tls = ports.iter().map(|(port, config)| TlsPort::ready(*port, Arc::clone(config)));
        let transports = TransportFactory::plain().with_tls(tls.collect(), 100);
        let ports = vec![(Port::Proxy, proxy), (Port::Upstream, upstream)];
        let node = ControlPlane::new(began, &config, &seed).unwrap();
        let worker = Worker::new(began, WorkerId(0), &config, &seed);

        let transport =
            if dials.is_some() { host::Transport::Profile(0) } else { host::Transport::Plain };
        let dialling = TransportFactory::plain()
            .with_dial_profiles(dials.into_iter().map(DialProfile::Tls).collect());
        let server = agent::Server {
            host: "127.0.0.1".into(),
            port: at_upstream.port(),
            prefix: String::new(),
        };
        let service_at = agent::Service { host: "127.0.0.1".into(), port: service.address.port() };
        let mut listener = ListenerOptions::new("a".parse().unwrap(), service_at);
        listener.public = true;
        let identity = Identity { id: "agent".into(), agent: "test".into() };
        let mut options = Options::new(server, identity, vec![listener]);
        options.transport = transport;
        options.tunnels = 1;
        // Make the agent leave the old tunnel immediately, because its keys are nearly exhausted.
        let limits = Arc::new(Limits { leave_delay: Duration::ZERO, ..Limits::default() });
        let agent = AgentMachine::new(began, options, seed, limits).unwrap();
        let (sender, log_events) = channel();
        let tell: LogSink = Arc::new(move |event| {
            // The test may already have dropped the receiver.
            let _ = sender.send(event);
        });

        let threads = vec![
            run::<P, _>(
                node,
                clock,
                &nodes,
                Address::Node,
                vec![],
                TransportFactory::plain(),
                &quiet,
            ),
            run::<P, _>(worker, clock, &nodes, me, ports, transports, &quiet),
            run::<P, _>(agent, clock, &agents, me, vec![], dialling, &tell),
        ];
        let stop = Box::new(move || {
            agents.send(me, agent::Message::Drain);
            nodes.send(Address::Node, node::Message::drain());
        });
        let mut rig = Self { proxy: at_proxy, log_events, stop, threads, _service: service };
        rig.wait_until_online();
        rig
    }

    fn wait_until_online(&mut self) {
        while !matches!(self.log_events.recv_timeout(PATIENCE).unwrap(), LogEvent::Online { .. }) {}
    }

    /// Sends requests until the agent has replaced its tunnel `times` times, and returns the number
    /// of requests.
    fn ask_until_moved(&mut self, times: usize) -> usize {
        let mut client = Client::connect(self.proxy);
        let (mut asked, mut moved) = (0, 0);
        while moved < times {
            let answer = client.call("GET", "/", "a", "");
            assert_eq!(
                (answer.status, answer.text().as_str()),
                (200, "service"),
                "after {asked} requests"
            );
            asked += 1;
            while let Ok(event) = self.log_events.try_recv() {
                assert!(
                    !matches!(event, LogEvent::Offline { .. }),
                    "{event:?} after {asked} requests"
                );
                if matches!(event, LogEvent::Moving { .. }) {
                    self.wait_until_online();
                    moved += 1;
                }
            }
        }
        asked
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        (self.stop)();
        for thread in self.threads.drain(..) {
            let ended = thread.join();
            assert!(std::thread::panicking() || ended.is_ok(), "a machine panicked");
        }
    }
}

fn run<P: Platform, H: Host + Send + 'static>(
    machine: H,
    clock: Clock,
    mailboxes: &Mailboxes<H::Letter>,
    me: Address,
    ports: Vec<(Port, TcpListener)>,
    transports: TransportFactory,
    log_sink: &LogSink,
) -> JoinHandle<()>
where
    H::Letter: Send,
{
    let (mailboxes, log_sink) = (mailboxes.clone(), Arc::clone(log_sink));
    let driver_config =
        DriverConfig { clock, mailboxes, me, ports, datagrams: None, transports, log_sink };
    spawn(move || {
        P::block_on(async { Driver::<P, _>::new(machine, driver_config).unwrap().await }).unwrap();
    })
}

fn client_gets_connection_close_before_the_tls_key_is_exhausted<P: Platform>() {
    let ca = Authority::new("keys");
    let rig = Rig::start::<P>(&[(Port::Proxy, server(&ca, FEW))], None);
    let trusting = client(&ca, u64::MAX);
    for _ in 0..3 {
        let name = "localhost".try_into().unwrap();
        let tls = ClientConnection::new(Arc::clone(&trusting), name).unwrap();
        let stream = TcpStream::connect(rig.proxy).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut client = BufReader::new(StreamOwned::new(tls, stream));
        let mut asked = 0;
        loop {
            let request = "GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: a\r\n\r\n";
            client.get_mut().write_all(request.as_bytes()).unwrap();
            asked += 1;
            let head = Head::read(&mut client).unwrap().unwrap();
            let mut body = [0; 7];
            client.read_exact(&mut body).unwrap();
            assert_eq!(&body, b"service");
            if head.get("connection") == Some("close") {
                break;
            }
        }
        // Each response takes one or two TLS records.
        assert!((FEW / 4..=FEW / 2 + 1).contains(&asked), "{asked}");
        assert_eq!(client.read_to_end(&mut Vec::new()).unwrap(), 0, "expected a clean close");
    }
}

fn tunnel_is_replaced_before_the_tls_key_of_the_node_is_exhausted<P: Platform>() {
    let ca = Authority::new("keys");
    let dials = Profile::ready(client(&ca, u64::MAX), "localhost".try_into().unwrap());
    let mut rig = Rig::start::<P>(&[(Port::Upstream, server(&ca, FEW))], Some(dials));
    assert!(rig.ask_until_moved(3) > 100);
}

fn tunnel_is_replaced_before_the_tls_key_of_the_agent_is_exhausted<P: Platform>() {
    let ca = Authority::new("keys");
    let dials = Profile::ready(client(&ca, FEW), "localhost".try_into().unwrap());
    let mut rig = Rig::start::<P>(&[(Port::Upstream, server(&ca, u64::MAX))], Some(dials));
    assert!(rig.ask_until_moved(3) > 100);
}
