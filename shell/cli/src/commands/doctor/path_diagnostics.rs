//! Finds what stands between the internet and a node: a CDN, NAT or another program.
//!
//! CDNs, load balancers and NAT are also parts of working setups, so they are reported only as the
//! cause of a check that has failed.

use super::dns::{self, Resolver};
use super::origin::Origin;
use super::probe::{self, Responder, check_tcp_connect};
use super::target::TargetServer;
use super::web_server::WebServer;
use super::{Problem, caa};
use crate::commands::cert::shell_quote_path;
use crate::commands::local_node::{SYSTEM_DIRECTORY, reachable_address};
use crate::commands::public_address::{address_behind_nat, is_public};
use pico_core::internal::certificates::Row;
use pico_io::config::Server;
use pico_io::http_client::Client;
use pico_io::sys::interfaces;
use std::net::{IpAddr, SocketAddr};

/// What is known about the path to a server.
pub(super) struct PathDiagnostics<'a> {
    pub(super) target: &'a TargetServer,
    /// The URL of an endpoint that does not exist, so that no service answers a probe.
    pub(super) probe_url: &'a Origin,
    /// The public port for plain HTTP, if the node has one.
    pub(super) http_port: Option<u16>,
    /// The listen address of the DNS responder.
    pub(super) dns_address: Option<SocketAddr>,
    pub(super) new_client: fn() -> Client,
}

impl PathDiagnostics<'_> {
    /// Checks that the node on this machine, if that is the subject, has been started.
    pub(super) fn check_running(&self) -> Result<(), Problem> {
        let Some(node) = self.target.node() else { return Ok(()) };
        let admin = reachable_address(node.server.admin);
        check_tcp_connect(admin).map_err(|why| {
            if let Some(conflict) = self.port_conflict(&node.server) {
                return conflict;
            }
            let fix = if node.config_path.starts_with(SYSTEM_DIRECTORY) {
                "run systemctl restart pico-server; journalctl -u pico-server shows errors".into()
            } else {
                format!("run pico server --config {}", shell_quote_path(&node.config_path))
            };
            Problem::new(
                format!(
                    "the node is not running: cannot connect to its admin port, {admin}: {why}"
                ),
                fix,
            )
        })
    }

    /// Reports a program that listens on a port of `server`, which is not running.
    fn port_conflict(&self, server: &Server) -> Option<Problem> {
        let all = interfaces::addresses().unwrap_or_default();
        // The DNS responder shares its port with local resolvers.
        let main: Vec<_> = interfaces::default_source_addresses().collect();
        let ports = [
            ("proxy.bind-addr", Some(server.proxy), &all, HTTPS_PORT_CONFLICT_HINT),
            ("proxy.redirect-addr", server.redirect, &all, HTTP_PORT_CONFLICT_HINT),
            ("acme.dns.bind-addr", self.dns_address, &main, "set acme.dns.command instead"),
        ];
        let conflicts = ports.into_iter().filter_map(|(key, bound, own, alternative)| {
            let bound = bound?;
            let port = bound.port();
            let ips = own.iter().copied().chain([bound.ip()]);
            let mut ips = ips.filter(|ip| !ip.is_unspecified() && listens_on(bound, *ip));
            let at = (ips.find(|ip| check_tcp_connect((*ip, port).into()).is_ok())?, port).into();
            let is_http = Some(bound) != self.dns_address;
            let responder = is_http
                .then(|| self.identify_responder(&self.probe_url.host, at, bound == server.proxy));
            let program = match responder {
                Some(Responder::Pico) => "another Pico process".into(),
                Some(Responder::Proxy(evidence) | Responder::Other { evidence, .. }) => {
                    format!("another program ({evidence})")
                }
                Some(Responder::Unknown) | None => "another program".into(),
            };
            let what = format!("port {port} ({key}) is in use by {program}");
            Some((what, format!("{}, or {alternative}", stop_program_hint(port))))
        });
        let (what, fix): (Vec<_>, Vec<_>) = conflicts.unzip();
        let text = format!("the node cannot start: {}", what.join(", and "));
        (!what.is_empty()).then(|| Problem::new(text, fix.join("; ")))
    }

    /// Checks that no other program answers plain HTTP instead of the node. A redirect is accepted,
    /// because CAs follow it.
    pub(super) fn check_http(&self, host: &str, at: SocketAddr) -> Result<(), Problem> {
        match self.identify_responder(host, at, false) {
            Responder::Other { evidence, is_redirect: false } => {
                Err(self.other_program_problem(at, &evidence))
            }
            Responder::Other { .. }
            | Responder::Pico
            | Responder::Proxy(_)
            | Responder::Unknown => Ok(()),
        }
    }

    /// Returns whether a CDN or a reverse proxy answers for `host` at `ip`.
    pub(super) fn is_proxy(&self, host: &str, ip: IpAddr) -> bool {
        self.web_responders(host, ip).any(|responder| matches!(responder, Responder::Proxy(_)))
    }

    /// Explains why a request to `origin` has failed.
    pub(super) fn explain_request_failure(&self, origin: &Origin) -> Option<Problem> {
        let mut all = origin.addresses.iter().map(|ip| SocketAddr::from((*ip, origin.port)));
        all.find_map(|at| self.find_interceptor(&self.probe_url.host, at, origin.uses_tls))
    }

    /// Explains why an order has failed that may have used HTTP-01, for which a CA connects to port
    /// 80 whatever port the node has.
    pub(super) fn explain_order_failure(&self, row: &Row, resolver: &Resolver) -> Option<Problem> {
        let error =
            row.last_error.as_ref().filter(|error| !error.starts_with("cannot reach the CA"))?;
        if self.http_port.is_none() || row.name.starts_with("*.") || caa::is_caa_error(error) {
            return None;
        }
        let addresses = resolver.lookup_addresses(&row.name).ok()?;
        addresses.iter().find_map(|ip| self.find_interceptor(&row.name, (*ip, 80).into(), false))
    }

    /// Reports a program other than a node that answers for `host`.
    fn find_interceptor(&self, host: &str, at: SocketAddr, secure: bool) -> Option<Problem> {
        match self.identify_responder(host, at, secure) {
            Responder::Pico | Responder::Unknown => None,
            Responder::Other { evidence, .. } => Some(self.other_program_problem(at, &evidence)),
            Responder::Proxy(_) if WebServer::detect(self.target).is_some() => None,
            Responder::Proxy(evidence) => Some(Problem::new(
                format!("a CDN or reverse proxy ({evidence}) answers at {at}"),
                self.target.operator_fix(&format!(
                    "{BYPASS_CDN_HINT}, or give the proxy a certificate for the name and make it \
                     forward WebSocket, the Host header and /.well-known/acme-challenge/"
                )),
            )),
        }
    }

    /// Explains why the name server `host` does not answer DNS queries at `ip`.
    pub(super) fn explain_name_server_failure(&self, host: &str, ip: IpAddr) -> Option<Problem> {
        if self.is_local(ip) {
            let bound = self.dns_address.filter(|bound| !listens_on(*bound, ip))?;
            return Some(Problem::new(
                format!("the node answers DNS queries only at {bound}, but {host} is {ip}"),
                format!("set acme.dns.bind-addr to :{}, and restart the node", bound.port()),
            ));
        }
        let what = match self
            .web_responders(host, ip)
            .find(|responder| *responder != Responder::Unknown)
        {
            Some(Responder::Proxy(evidence)) => format!("a CDN or reverse proxy ({evidence})"),
            Some(Responder::Other { evidence, .. }) => {
                format!("a CDN or another web server ({evidence})")
            }
            other @ (Some(Responder::Pico | Responder::Unknown) | None) => {
                match self.address_behind_nat(ip) {
                    Some(own) => {
                        return Some(nat_problem(own, (ip, dns::PORT).into(), other.is_some()));
                    }
                    // In a cluster, the address presumably belongs to another node.
                    None if !self.target.node()?.server.node.seeds.is_empty() => return None,
                    None => "another machine, such as a CDN or load balancer,".into(),
                }
            }
        };
        Some(Problem::new(
            format!("{host} points to {ip}, where {what} receives the DNS queries"),
            format!(
                "{BYPASS_CDN_HINT}. To keep a CDN, point the NS record and acme.dns.name-server to \
                 a name that bypasses it"
            ),
        ))
    }

    /// Explains why this machine cannot connect to `target`, although its node runs.
    pub(super) fn explain_connect_failure(&self, target: SocketAddr) -> Option<Problem> {
        let ip = target.ip();
        let own = self.address_behind_nat(target.ip())?;
        check_tcp_connect(reachable_address(self.target.node()?.server.proxy)).ok()?;
        let hairpins = self
            .web_responders(&self.probe_url.host, ip)
            .any(|responder| responder == Responder::Pico);
        Some(nat_problem(own, target, hairpins))
    }

    fn other_program_problem(&self, at: SocketAddr, evidence: &str) -> Problem {
        let ip = at.ip();
        let port = at.port();
        let fix = if self.is_local(ip) {
            format!("{}, or make it forward requests to the node", stop_program_hint(port))
        } else if let Some(own) = self.address_behind_nat(ip) {
            format!(
                "{BYPASS_CDN_HINT}, and forward port {port} to {own}. If the program is the \
                 router's own web interface, {HAIRPIN_NAT_HINT}"
            )
        } else {
            format!("{BYPASS_CDN_HINT}. If {ip} is the server, {}", stop_program_hint(port))
        };
        let what =
            format!("another program ({evidence}), not Pico, answers on port {port} of {ip}");
        Problem::new(what, self.target.operator_fix(&fix))
    }

    fn web_responders(&self, host: &str, ip: IpAddr) -> impl Iterator<Item = Responder> {
        let ports = self.http_port.map(|port| (port, false)).into_iter();
        let ports = ports.chain([(self.probe_url.port, self.probe_url.uses_tls)]);
        ports.map(move |(port, secure)| self.identify_responder(host, (ip, port).into(), secure))
    }

    fn identify_responder(&self, host: &str, at: SocketAddr, secure: bool) -> Responder {
        probe::identify_responder((self.new_client)(), host, at, secure)
    }

    /// Returns the node's private address if `public` can be the address of its NAT router.
    fn address_behind_nat(&self, public: IpAddr) -> Option<IpAddr> {
        self.target.node()?;
        address_behind_nat()
            .filter(|_| public.is_ipv4() && is_public(public) && !self.is_local(public))
    }

    /// Returns whether the node runs on this machine, and `ip` is an address of this machine.
    fn is_local(&self, ip: IpAddr) -> bool {
        self.target.node().is_some() && interfaces::addresses().is_ok_and(|all| all.contains(&ip))
    }
}

/// Returns whether a socket that listens on `bound` receives the traffic for the local `ip`.
fn listens_on(bound: SocketAddr, ip: IpAddr) -> bool {
    bound.ip() == ip || bound.ip().is_unspecified() && (bound.is_ipv6() || ip.is_ipv4())
}

/// Explains why `public` does not lead to `own`. The router `hairpins` if another port leads
/// back to a node. Otherwise, only a machine outside can test the port forwarding.
fn nat_problem(own: IpAddr, public: SocketAddr, hairpins: bool) -> Problem {
    let port = public.port();
    let forward = format!("forward port {port} to {own} in the router or the cloud firewall");
    if hairpins {
        let what = format!("this machine is behind NAT, and {public} is not forwarded to it");
        return Problem::new(what, forward);
    }
    Problem::new(
        format!(
            "this machine is behind NAT, and the router either lacks hairpinning (connections from \
             inside to its public address) or does not forward port {port}"
        ),
        format!(
            "test {public} from another network. If it answers, {HAIRPIN_NAT_HINT}. \
             If not, {forward}"
        ),
    )
}

fn stop_program_hint(port: u16) -> String {
    format!("stop the program on port {port} (sudo ss -ltnp sport = :{port} shows its name)")
}

const BYPASS_CDN_HINT: &str =
    "point the A and AAAA records directly to the server, without a CDN (\"DNS only\")";
const HAIRPIN_NAT_HINT: &str =
    "only clients in this network need hairpinning (NAT loopback) enabled in the router";
const HTTPS_PORT_CONFLICT_HINT: &str = "choose another port in proxy.bind-addr and \
    proxy.public-url. To run behind nginx or Caddy, write a new configuration with pico init \
    --web-server";
const HTTP_PORT_CONFLICT_HINT: &str = "remove proxy.redirect-addr and use DNS challenges";
