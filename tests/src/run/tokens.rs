//! Token authentication in a run: starts verifiers, and issues and renews tokens.

use super::{Run, at};
use crate::case::{Member, Role};
use crate::kernel::{Location, MachineId, ProcessId, START_UNIX_SECS};
use core::time::Duration;
use pico_core::agent;
use pico_core::gossip::Key;
use pico_core::host::{Address, Port};
use pico_io::auth::verifier::Verifier;
use pico_io::auth::{AuthPort, sign};
use serde_json::json;

/// The tokens that a client can present.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    /// A valid token for all endpoints.
    pub valid: Option<String>,
    /// Tokens that nodes must reject: forged, expired, or for another endpoint or port.
    pub invalid: Vec<String>,
}

impl Run {
    /// Returns whether all ports of the nodes require signed tokens.
    pub(crate) fn requires_tokens(&self) -> bool {
        !self.case.shape.token_lifetime.0.is_zero() && !self.case.shape.gossip_only
    }

    /// Starts a node's token verifier if the case uses tokens. Returns the verifier, and the ports
    /// that require tokens.
    pub(super) fn verifier(
        &mut self,
        process: ProcessId,
        name: &str,
    ) -> (Option<MachineId>, Vec<Port>) {
        let required = self.token_ports();
        if required.is_empty() {
            return (None, required);
        }
        let keys = [KEY].into_iter().collect();
        let ports = PORTS.into_iter().filter(|(_, port)| required.contains(port));
        let ports = ports.map(|(name, port)| AuthPort::ready(name, port, &keys)).collect();
        let workers = self.case.shape.workers;
        let location = Location { process, address: Address::Verifier };
        let make = |_: &_, now| Verifier::offline(now, ports, workers);
        let verifier = self.world.add_machine(location, &format!("{name}/verifier"), make);
        (Some(verifier), required)
    }

    fn token_ports(&self) -> Vec<Port> {
        if self.case.shape.init {
            crate::init::server().config.token_ports.clone()
        } else if self.requires_tokens() {
            PORTS.map(|(_, port)| port).into()
        } else {
            Vec::new()
        }
    }

    /// Issues a token for an agent, if the case uses tokens.
    pub(super) fn agent_token(&mut self, member: Member) -> Option<String> {
        self.issued.insert(member, self.unix() + 1);
        let endpoint = self.endpoint_of(member);
        // After the fault phase, issue long-lived tokens, so that token renewals do not keep
        // tunnels from becoming idle.
        let healed = self.world.now() >= at(self.case.heal);
        let lasts = if healed { LONG } else { self.case.shape.token_lifetime.0 };
        self.requires_tokens().then(|| self.token("upstream", &member.name(), endpoint, lasts))
    }

    /// Issues a token for the operator, if the case uses tokens.
    pub(super) fn operator_token(&self) -> Option<String> {
        self.token_ports()
            .contains(&Port::Admin)
            .then(|| self.token("admin", "operator", "*", LONG))
    }

    /// Issues a token for an agent of the operator.
    pub(super) fn operator_agent_token(&self, endpoint: &str) -> String {
        self.token("upstream", "operator", endpoint, LONG)
    }

    /// Issues the valid and invalid tokens for a client, if the case uses tokens.
    pub(super) fn credentials(&self, name: &str) -> Credentials {
        if !self.requires_tokens() {
            return Credentials::default();
        }
        let valid = self.token("proxy", name, "endpoint-*", LONG);
        let forged = valid.split_at(valid.len() - 8).0.to_owned() + "AAAAAAAA";
        let invalid = vec![
            forged,
            self.token("proxy", name, "another", LONG),
            self.token("upstream", name, "*", LONG),
            self.token("proxy", name, "*", Duration::ZERO),
        ];
        Credentials { valid: Some(valid), invalid }
    }

    /// Issues a token for a client of a private agent's user. Like the token of an invite, it is
    /// valid whether or not the endpoint's rule requires a token.
    pub(super) fn owner_token(&self, agent: Member) -> String {
        self.token("proxy upstream", &agent.name(), "endpoint-*", LONG)
    }

    /// Issues the token of an invite, which covers only the names of `user`.
    pub(super) fn login_token(&self, user: &str) -> String {
        self.token("proxy upstream", user, &format!("{user} {user}-*"), LONG)
    }

    /// Signs a token issued now, for the space-separated `ports` and `endpoints`.
    /// A lifetime of zero produces an expired token.
    fn token(&self, ports: &str, subject: &str, endpoints: &str, lasts: Duration) -> String {
        let now = self.unix();
        let from = if lasts.is_zero() { now - 2 * LEEWAY } else { now };
        let audience: Vec<_> = ports.split(' ').map(|port| format!("pico-{port}")).collect();
        // Timestamps have one-second resolution. Add a second to the issue time (`iat`), so that a
        // token issued just after a revocation is newer than the revocation.
        let claims = json!({
            "aud": if let [only] = &audience[..] { json!(only) } else { json!(audience) },
            "sub": subject,
            "endpoints": endpoints.split(' ').collect::<Vec<_>>(),
            "iat": from + 1,
            "exp": from + lasts.as_secs(),
        });
        sign(&KEY, &claims).expect("a 32-byte key is valid for signing")
    }

    /// Returns the true wall-clock time, in seconds since the Unix epoch.
    pub(super) fn unix(&self) -> u64 {
        START_UNIX_SECS + self.world.now().as_nanos() / 1_000_000_000
    }

    /// Renews the tokens of agents that are not revoked, halfway through the token lifetime.
    pub(super) fn renew_tokens(&mut self) {
        let now = self.world.now();
        if !self.requires_tokens() || now < self.tokens_due {
            return;
        }
        self.tokens_due = now + self.case.shape.token_lifetime.0 / 2;
        let alive = self.instances.alive().filter(|instance| instance.member.role == Role::Agent);
        let agents: Vec<Member> = alive.map(|instance| instance.member).collect();
        let revoked = |member: &Member| {
            self.revocations.iter().any(|ended| ended.who == *member && now < ended.until)
        };
        for member in agents.into_iter().filter(|member| !revoked(member)).collect::<Vec<_>>() {
            self.issue_token(member);
        }
    }

    /// Gives an agent a new token, which restores its access if its tokens were revoked.
    pub(super) fn issue_token(&mut self, member: Member) {
        let now = self.world.now();
        for ended in self.revocations.iter_mut().filter(|ended| ended.who == member) {
            ended.until = ended.until.min(now);
        }
        let machine = self.instances.current(member).map(|instance| instance.machines[0]);
        if let Some((machine, token)) = machine.zip(self.agent_token(member)) {
            self.world.send(machine, agent::Message::Token(agent::BearerToken(token)));
        }
    }
}

/// The ports of a node, with the names used in token audiences.
const PORTS: [(&str, Port); 3] =
    [("proxy", Port::Proxy), ("upstream", Port::Upstream), ("admin", Port::Admin)];
/// The key that signs all tokens.
const KEY: Key = Key::new([9; 32]);
/// A token lifetime that exceeds the length of any run.
const LONG: Duration = Duration::from_hours(24);
/// Allowed clock skew for token validation, in seconds.
const LEEWAY: u64 = 60;
