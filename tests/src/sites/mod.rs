//! The sites that users publish on a server from `pico init`, and a model of who may reach them.
//!
//! The model follows the manual, and shares no code with Pico.

mod agents;
mod change;
mod policy;
mod rule;
mod visit;

pub use agents::{Listener, SiteAgent};
pub use change::Change;
pub use policy::{Decision, Policy, PolicyVersion, covers};
pub use rule::Rule;
pub use visit::{HostName, Visit, VisitKind};

/// An endpoint that a user publishes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Site {
    /// A web site with two replicas and a path route.
    Wiki,
    /// A web site whose agent has a rule of its own.
    Home,
    /// A web site with a plain name, which a new tenant can take.
    Notes,
    /// The web site of a tenant who is suspended and deleted.
    Blog,
    /// A private TCP endpoint.
    Database,
    /// A TCP endpoint with a public port, whose agent has a denylist.
    Shell,
    /// A UDP endpoint with a public port and two replicas.
    Game,
    /// Bob's UDP endpoint with fixed ports, in a case with `udp`.
    Arcade,
    /// The operator's web site, whose forgotten open agent is displaced by one with a password.
    Preview,
    /// The operator's web site, whose agent connects only to the added node.
    Status,
    /// A web site with a login, by its index in [`SITES`](crate::login::SITES).
    Login(usize),
}

impl Site {
    /// Returns the endpoint ID.
    pub const fn endpoint(self) -> &'static str {
        match self {
            Self::Wiki => "alice-wiki",
            Self::Home => "alice-home",
            Self::Notes => "dev-notes",
            Self::Blog => "bob-blog",
            Self::Database => "alice-db",
            Self::Shell => "alice-ssh",
            Self::Game => "alice-game",
            Self::Arcade => "bob-arcade",
            Self::Preview => "preview",
            Self::Status => "status",
            Self::Login(index) => crate::login::SITES[index].0,
        }
    }

    /// Returns whether the site's agents are the operator's, which have signed tokens.
    pub const fn belongs_to_operator(self) -> bool {
        matches!(self, Self::Preview | Self::Status)
    }

    /// Returns whether the site's agents declare it public.
    pub const fn is_declared(self) -> bool {
        matches!(self, Self::Wiki | Self::Notes | Self::Preview | Self::Status)
    }

    /// Returns whether the endpoint carries HTTP.
    pub const fn is_http(self) -> bool {
        !matches!(self, Self::Database | Self::Shell) && !self.is_udp()
    }

    /// Returns whether the endpoint carries UDP.
    pub const fn is_udp(self) -> bool {
        matches!(self, Self::Game | Self::Arcade)
    }
}

/// A tenant of the server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Tenant {
    /// The owner of the endpoints of the load.
    Load,
    /// The owner of most sites, who may also use plain names.
    Alice,
    /// The owner of [`Site::Blog`].
    Bob,
    /// A tenant without agents, whose name covers that of [`Site::Notes`].
    Dev,
}

impl Tenant {
    /// Returns the tenant's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Load => "endpoint",
            Self::Alice => "alice",
            Self::Bob => "bob",
            Self::Dev => "dev",
        }
    }
}

/// The custom domain, which moves between sites.
pub const DOMAIN: &str = "www.sites.example";
/// The wildcard domain of [`Site::Home`].
pub const WILDCARD: &str = "*.home.sites.example";
