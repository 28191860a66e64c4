//! Generated endpoint rules, and a model of their decisions that shares no code with Pico's.

use crate::case::{Case, Member, Role, TcpWay};
use crate::draw::Draw as _;
use core::net::IpAddr;
use pico_core::auth::EndpointPattern;
use pico_core::endpoints::{self, Authentication, PasswordCheck, PathPattern, Rules, Users};
use pico_core::internal::passwords::add_user;
use pico_core::routing::Hosts;
use pico_core::{Instant, Seed};

/// One version of an endpoint's rule. The default is the same as having no rule.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Rule {
    /// Whether the endpoint has its [custom domain](host_name).
    pub has_domain: bool,
    /// Whether TLS connections are passed through.
    pub passthrough: bool,
    access: Access,
    /// The only allowed client address.
    network: Option<IpAddr>,
    limits_methods: bool,
    limits_paths: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum Access {
    #[default]
    Token,
    Public,
    /// Admits [`PLAIN_USER`], and the user `ann` with this password, which is stored as a hash.
    Basic(&'static str),
}

/// What a request presents to the rules, apart from a token.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Visitor {
    /// Whether the client uses the endpoint's custom domain.
    pub uses_domain: bool,
    /// The `user:password` that the client presents instead of a token.
    pub login: Option<&'static str>,
}

/// An HTTP request or a TCP connection, as far as rules and quotas are concerned.
#[derive(Clone, Debug)]
pub struct Visit {
    /// The ID of the request or connection.
    pub id: u64,
    /// The index of the endpoint.
    pub endpoint: usize,
    /// The client's address, as the node sees it.
    pub address: IpAddr,
    /// The address of the node or load balancer that the client connected to.
    pub front: Option<IpAddr>,
    /// The way in, or `None` for HTTP.
    pub way: Option<TcpWay>,
    /// The HTTP method.
    pub method: &'static str,
    /// The host name and password.
    pub visitor: Visitor,
    /// Whether the client presents a valid token, or needs none for its way in.
    pub passes_port: bool,
    /// When the client started.
    pub began: Instant,
    /// When the client received the final response head, or else gave up.
    pub decided: Instant,
    /// The status of the error response, if the client received one.
    pub refusal: Option<u16>,
}

/// The reason why a rule denies a visit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Denial {
    /// The custom domain is not assigned, so the name selects another endpoint, or none.
    UnknownDomain,
    /// The endpoint requires TLS passthrough for this request, or does not offer it.
    Passthrough,
    /// The client's address is not allowed.
    Network,
    /// The method or path is not allowed, or cannot be checked.
    Request,
    /// The token or password is missing or invalid.
    Credentials,
}

impl Rule {
    /// Generates a version of the rule for an endpoint.
    pub fn of(case: &Case, version: u64, endpoint: usize) -> Self {
        if !case.shape.has_rules() {
            // TCP clients that cannot get a token need a rule. With `init`, the operator sets it.
            let shape = &case.shape;
            let is_open = shape.tcp && !shape.init && shape.token_lifetime.0.is_zero();
            let access = if is_open { Access::Public } else { Access::Token };
            return Self { access, ..Self::default() };
        }
        let seed = Seed::from_u64(case.seed).fork_at("rules", version);
        let mut rng = seed.fork_at("endpoint", endpoint as u64).into_rng();
        let front = if case.shape.balancer { Role::Balancer } else { Role::Client };
        let addresses = [Member { role: front, at: 0 }.ip(), proxied_address(0)];
        let network = rng.chance(1, 5).then(|| *rng.pick(&addresses));
        let rule = Self { has_domain: rng.chance(2, 3), network, ..Self::default() };
        if rng.chance(1, if case.shape.tcp { 2 } else { 12 }) {
            return Self { passthrough: true, access: Access::Public, ..rule };
        }
        let password = *rng.pick(&["one", "two"]);
        Self {
            access: *rng.pick(&[Access::Token, Access::Public, Access::Basic(password)]),
            limits_methods: rng.chance(1, 8),
            limits_paths: rng.chance(1, 8),
            ..rule
        }
    }

    /// Returns why the rule denies a visit, or `None` if it allows the visit.
    pub fn denial(&self, visit: &Visit) -> Option<Denial> {
        let is_http = visit.way.is_none();
        let has_method = is_http && METHODS.contains(&visit.method);
        let has_path = is_http && visit.id.to_string().starts_with(['1', '2']);
        let is_authenticated = match (self.access, visit.visitor.login) {
            (Access::Token, _) => visit.passes_port,
            (Access::Public, _) => true,
            (Access::Basic(password), Some(login)) => {
                login == PLAIN_USER || login.strip_prefix("ann:") == Some(password)
            }
            (Access::Basic(_), None) => false,
        };
        let wants_passthrough = visit.way.is_some_and(TcpWay::is_passthrough);
        let checks = [
            (visit.visitor.uses_domain && !self.has_domain, Denial::UnknownDomain),
            (if self.passthrough { is_http } else { wants_passthrough }, Denial::Passthrough),
            // A TCP connection gets the same response for its network and for `methods` or `paths`.
            (self.network.is_some_and(|address| address != visit.address), Denial::Network),
            (self.limits_methods && !has_method || self.limits_paths && !has_path, Denial::Request),
            (!is_authenticated, Denial::Credentials),
        ];
        checks.into_iter().find_map(|(fails, denial)| fails.then_some(denial))
    }

    /// Returns whether the rule requires a kind of credentials that `other` does not verify.
    pub fn requires_more_than(&self, other: &Self, has_tokens: bool) -> bool {
        match self.access {
            Access::Public => false,
            Access::Token => has_tokens && other.access != Access::Token,
            Access::Basic(_) => !matches!(other.access, Access::Basic(_)),
        }
    }

    /// Returns whether the rule grants access itself, so that the agent need not declare the
    /// endpoint public.
    pub fn is_grant(&self) -> bool {
        self.access != Access::Token || self.network.is_some()
    }

    /// Returns whether a visit that the rule allows must wait for a password hash.
    pub fn hashes(&self, visit: &Visit) -> bool {
        matches!(self.access, Access::Basic(_)) && visit.visitor.login != Some(PLAIN_USER)
    }

    fn compile(&self, endpoint: &str) -> endpoints::Rule {
        let authentication = match self.access {
            Access::Token => Authentication::Token,
            Access::Public => Authentication::Public,
            Access::Basic(password) => {
                let mut users = Users::default();
                for line in [PLAIN_USER, &format!("ann:{}", hash(password))] {
                    add_user(&mut users, line).expect("the line is valid");
                }
                Authentication::Basic(users)
            }
        };
        let methods = METHODS.iter().filter(|_| self.limits_methods);
        let paths = ["/r/1*", "/r/2*"].into_iter().filter(|_| self.limits_paths);
        let pattern = EndpointPattern::parse(endpoint).expect("the generated name is valid");
        let mut rule = endpoints::Rule::new(pattern, authentication);
        rule.methods = methods.filter_map(|method| method.parse().ok()).collect();
        rule.paths = paths.filter_map(PathPattern::parse).collect();
        rule.networks = Vec::from_iter(
            self.network.map(|network| endpoints::NetworkSet::new(vec![network.into()])),
        );
        rule.passthrough = self.passthrough;
        rule
    }
}

impl Visitor {
    /// Generates the visitor for a request in a case with rules.
    pub fn of(seed: &Seed, id: u64) -> Self {
        let mut rng = seed.fork_at("visitor", id).into_rng();
        let logins = ["ann:one", "ann:two", "ann:one", "ann:two", PLAIN_USER, "eve:one"];
        Self { uses_domain: rng.chance(1, 3), login: rng.chance(2, 5).then(|| *rng.pick(&logins)) }
    }
}

impl Denial {
    /// Returns whether a denial can cause an error response with this status.
    pub fn explains(self, status: u16, is_tcp: bool, case: &Case) -> bool {
        match self {
            // Nodes with a login have a public URL, outside which a host selects nothing.
            Self::UnknownDomain if case.shape.has_login() => matches!(status, 400 | 503),
            Self::UnknownDomain => matches!(status, 401 | 403 | 407 | 502 | 503),
            Self::Passthrough => status == 421,
            Self::Network => status == 403,
            Self::Request if is_tcp => status == 403,
            Self::Request => matches!(status, 404 | 405),
            Self::Credentials => matches!(status, 401 | 403 | 407),
        }
    }
}

/// Returns a version of all rules, as a node would read them from its endpoints file.
pub fn compile(case: &Case, version: u64) -> Rules {
    let (mut rules, mut hosts) = (Vec::new(), Hosts::default());
    for index in 0..case.shape.endpoints {
        let (rule, name) = (Rule::of(case, version, index), format!("endpoint-{index}"));
        if rule.has_domain {
            let id = name.parse().expect("the generated name is valid");
            hosts.add(&host_name(&name, true), &id).expect("each endpoint has its own domain");
        }
        if case.shape.has_rules() || rule != Rule::default() {
            rules.push(rule.compile(&name));
        }
    }
    rules.extend(crate::login::rules().filter(|_| case.shape.has_login()));
    Rules::new(rules, hosts)
}

/// Returns an endpoint's custom domain, or else its name below the nodes' domain.
pub fn host_name(endpoint: &str, is_custom: bool) -> String {
    if is_custom { format!("www.{endpoint}.example") } else { format!("{endpoint}.pico.test") }
}

/// Returns the client address in the PROXY protocol header of a connection.
pub fn proxied_address(id: u64) -> IpAddr {
    [192, 0, 2, 1 + u8::from(id % 3 == 2)].into()
}

/// Compares a password with its hash.
pub fn verify(check: &PasswordCheck) -> bool {
    *check.hash.text == hash(&String::from_utf8_lossy(&check.password))
}

/// A substitute for a password hash, which has the password in place of the salt.
fn hash(password: &str) -> String {
    format!("$apr1${password}${}", ".".repeat(22))
}

/// A user whose password is stored in plain text.
const PLAIN_USER: &str = "bob:plain";
/// The methods that a rule with `methods` allows.
const METHODS: [&str; 3] = ["GET", "HEAD", "POST"];
