//! The causes of errors: who is at fault, and what operators and visitors can do.

/// What has led to an error. Several reasons can have the same cause.
#[derive(Debug)]
pub(crate) struct Cause {
    pub(crate) blame: Blame,
    /// The advice for an operator, in `pico explain` and the list of problems.
    pub(crate) remedy: &'static str,
    /// The title and message of the error page, if ordinary visitors of a site encounter the error.
    /// Other pages have the message of the JSON response.
    pub(crate) page: Option<(&'static str, &'static str)>,
}

/// Who is at fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Blame {
    /// The service, an agent or a node.
    Server,
    /// The node has no working route to an agent, which another node may have.
    Route,
    /// The client, through its request or its network.
    Client,
    /// The client, whose credentials or permissions are insufficient.
    Denied,
    /// Nobody: the other side has left, which is how a client normally ends a stream.
    Nobody,
}

pub(super) const SERVICE_DOWN: Cause = Cause {
    blame: Blame::Server,
    remedy: "Start the service, or correct the service address that the agent was given.",
    page: Some((
        "The service is down",
        "The tunnel is connected, but the service behind it is not responding. If this is your \
         site, check that the service is running on the port that the agent forwards to.",
    )),
};
pub(super) const BAD_SERVICE: Cause = Cause {
    blame: Blame::Server,
    remedy: "Check that the service did not crash. For HTTP, check that the service speaks it, \
             and that the agent uses https:// only if the service does. For PostgreSQL with \
             passthrough, set ssl = on.",
    page: Some(INTERRUPTED_PAGE),
};
pub(super) const SLOW_SERVICE: Cause = Cause {
    blame: Blame::Server,
    remedy: "Find out why the service hangs, or raise proxy.timeout.response.",
    page: Some(("The service timed out", "The service behind the tunnel did not respond in time.")),
};
pub(super) const AGENT_LOST: Cause = Cause {
    blame: Blame::Route,
    remedy: "Check whether the service crashed, or the agent lost its tunnel (pico status \
             history).",
    page: Some(INTERRUPTED_PAGE),
};
pub(super) const NO_AGENT: Cause = Cause {
    blame: Blame::Route,
    remedy: "Check the endpoint name, and start its agent. pico status history shows why an \
             agent disconnected.",
    page: Some((
        "This site is offline",
        "No tunnel is connected for this address. Check the address, or try again later. If \
         this is your site, start its Pico agent.",
    )),
};
pub(super) const PAUSE: Cause = Cause {
    blame: Blame::Server,
    remedy: "Resume the agent.",
    page: Some(("This site is paused", "Its owner has paused it. Try again later.")),
};
pub(super) const RESTART: Cause = Cause {
    blame: Blame::Server,
    remedy: "Retry the request. With a second node and a second agent, a restart of either \
             causes no errors.",
    page: Some(UNAVAILABLE_PAGE),
};
pub(super) const OVERLOAD: Cause = Cause {
    blame: Blame::Server,
    remedy: "Raise the limit that pico status names, or that the agent logs as \"limit \
             reached\". Otherwise add agents or nodes.",
    page: Some(UNAVAILABLE_PAGE),
};
pub(super) const NO_KEYS: Cause = Cause {
    blame: Blame::Server,
    remedy: "Check that the node can fetch the token issuer's keys.",
    page: Some(UNAVAILABLE_PAGE),
};
pub(super) const NO_FOLDER: Cause = Cause {
    blame: Blame::Server,
    remedy: "Check that the agent's folder exists, and that its disk works.",
    page: Some(UNAVAILABLE_PAGE),
};
pub(super) const BUG: Cause =
    Cause { blame: Blame::Server, remedy: "Check the logs of the node and the agent.", page: None };

pub(super) const NO_CREDENTIALS: Cause = Cause {
    blame: Blame::Denied,
    remedy: "Give the client a valid token or password.",
    page: Some(("Authorization required", "This site requires a valid bearer token.")),
};
pub(super) const NO_ACCESS: Cause = Cause {
    blame: Blame::Denied,
    remedy: RULE_REMEDY,
    page: Some((
        "Access denied",
        "You do not have access to this page. The site may admit only some networks or tokens.",
    )),
};
pub(super) const WRONG_PATH: Cause = Cause {
    blame: Blame::Client,
    remedy: RULE_REMEDY,
    page: Some(("Page not found", "This site has no page at this address.")),
};
pub(super) const WRONG_METHOD: Cause =
    Cause { blame: Blame::Client, remedy: RULE_REMEDY, page: None };
pub(super) const WRONG_HOST: Cause = Cause {
    page: Some((
        "No site at this address",
        "This address does not name a tunnel. Check the address.",
    )),
    ..BAD_INPUT
};
pub(super) const BAD_INPUT: Cause =
    Cause { blame: Blame::Client, remedy: "Correct the client's request.", page: None };
pub(super) const QUOTA: Cause = Cause {
    blame: Blame::Client,
    remedy: "Make the client slow down, or raise the quota.",
    page: Some(("Too many requests", "A rate limit or quota was exceeded. Try again in a moment.")),
};
pub(super) const LOOP: Cause = Cause {
    blame: Blame::Client,
    remedy: "Point the agent at the service instead of at Pico.",
    page: None,
};
pub(super) const SLOW_CLIENT: Cause = Cause {
    blame: Blame::Client,
    remedy: "Check the client's network, or raise the matching proxy.timeout key.",
    page: None,
};
pub(super) const CLIENT_LEFT: Cause = Cause {
    blame: Blame::Nobody,
    remedy: "If the client waited for long, its timeout is shorter than the service needs.",
    page: None,
};

const INTERRUPTED_PAGE: (&str, &str) = (
    "This site did not respond",
    "The site sent no valid response. If you submitted something, check whether it has arrived \
     before you try again.",
);
const UNAVAILABLE_PAGE: (&str, &str) =
    ("Temporarily unavailable", "The request cannot be served now. Try again in a moment.");
const RULE_REMEDY: &str = "Check the refusing rule (pico explain ENDPOINT), \
    or else the client's token. For a browser user, find \"login denied\" in the log.";
