//! The sequence of requests and responses in the recorded exchange.

use super::Tape;
use super::peer::Peer;
use pico_core::host::{Action, Address};
use pico_core::id::WorkerId;
use pico_core::log_event::LogEvent;
use pico_core::{agent, node};
use pico_io::driver::mail::Mailboxes;
use std::net::{SocketAddr, TcpListener};

/// The running state machines, with their addresses and mailboxes.
pub struct Stage {
    pub to: SocketAddr,
    pub service: TcpListener,
    pub node: Tape<node::Message>,
    /// The workers' recordings. The first worker owns the tunnel, and the last one the clients.
    pub workers: Vec<Tape<node::Message>>,
    pub agent: Tape<agent::Message>,
    pub mailboxes: Mailboxes<node::Message>,
    pub mail: Mailboxes<agent::Message>,
}

impl Stage {
    pub fn play(&mut self) {
        self.agent
            .acted("online", |action| matches!(action, Action::Note(LogEvent::Online { .. })));
        self.clients().heard("Routes(Routes");
        self.clients().next_scene();
        let service = self.kept_alive();
        self.upgraded(service);
        self.aborted();
        self.malformed();
        self.cut();
        self.nobody("elsewhere");
        self.drained();
    }

    fn clients(&mut self) -> &mut Tape<node::Message> {
        self.workers.last_mut().unwrap()
    }

    /// Waits until the worker has closed the most recent client's connection.
    fn forgotten(&mut self) {
        self.clients().acted("a close", |action| matches!(action, Action::Close(_)));
        self.clients().next_scene();
    }

    /// Sends several requests on one keep-alive connection. Returns the service's connection.
    fn kept_alive(&mut self) -> Peer {
        let mut client = Peer::dial(self.to);
        client.say(&head("GET /plain", ""));
        let mut service = Peer::accept(&self.service);
        service.hear("\r\n\r\n");
        service.say("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello");
        client.hear("hello");

        // Send the bodies in pieces. Each piece arrives before the next one is sent.
        // Only a request that can be repeated reuses the connection at once.
        client.say(&head("OPTIONS /pieces", "Content-Length: 12\r\n"));
        service.hear("\r\n\r\n");
        for piece in ["one,", "two,", "last"] {
            client.say(piece);
            service.hear(piece);
        }
        service.say("HTTP/1.1 201 Created\r\nContent-Length: 2\r\n\r\n");
        client.hear("\r\n\r\n");
        for piece in ["o", "k"] {
            service.say(piece);
            client.hear(piece);
        }

        // Stream chunked bodies with trailers in both directions at once.
        client.say(&head("OPTIONS /chunks", "Transfer-Encoding: chunked\r\nTrailer: x-sum\r\n"));
        service.hear("\r\n\r\n");
        service.say("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n");
        client.hear("\r\n\r\n");
        for (from, to) in [("5\r\nclien\r\n", "clien"), ("1\r\nt\r\n", "t")] {
            client.say(from);
            service.hear(to);
        }
        for (from, to) in [("4\r\nserv\r\n", "serv"), ("3\r\nice\r\n", "ice")] {
            service.say(from);
            client.hear(to);
        }
        client.say("0\r\nX-Sum: 1\r\n\r\n");
        service.hear("0\r\nX-Sum: 1\r\n\r\n");
        service.say("0\r\nX-Sum: 2\r\n\r\n");
        client.hear("0\r\nX-Sum: 2\r\n\r\n");

        client.say(&head("HEAD /head", ""));
        service.hear("\r\n\r\n");
        service.say("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n");
        client.hear("\r\n\r\n");
        drop(client);
        self.forgotten();
        service
    }

    /// Upgrades a new connection, then closes each direction separately with a FIN.
    fn upgraded(&mut self, mut kept: Peer) {
        let mut client = Peer::dial(self.to);
        client.say(&head("GET /up", "Connection: upgrade\r\nUpgrade: echo\r\n"));
        let mut service = Peer::accept(&self.service);
        service.hear("\r\n\r\n");
        service.say("HTTP/1.1 101 Fine\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\nfirst");
        client.hear("first");
        for word in ["ping", "pong"] {
            client.say(word);
            service.hear(word);
            service.say(word);
            client.hear(word);
        }
        client.finish();
        assert_eq!(service.hear_fin(), "");
        service.say("bye");
        client.hear("bye");
        drop(service);
        assert_eq!(client.hear_fin(), "");
        self.forgotten();
        kept.finish();
        assert_eq!(kept.hear_fin(), "");
    }

    /// Resets a client's connection before the response arrives.
    fn aborted(&mut self) {
        let mut client = Peer::dial(self.to);
        client.say(&head("GET /hang", ""));
        let mut service = Peer::accept(&self.service);
        service.hear("\r\n\r\n");
        client.reset();
        service.hear_cut();
        self.forgotten();
    }

    fn malformed(&mut self) {
        let mut client = Peer::dial(self.to);
        client.say("GET / HTTP/1.1\r\nHost : a\r\n\r\n");
        assert!(client.hear_fin().starts_with("HTTP/1.1 400 "));
        drop(client);
        self.forgotten();
    }

    /// Truncates a response at the service, once with a reset and once with a FIN.
    fn cut(&mut self) {
        for reset in [true, false] {
            let mut client = Peer::dial(self.to);
            client.say(&head("GET /cut", ""));
            let mut service = Peer::accept(&self.service);
            service.hear("\r\n\r\n");
            service.say("HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf!");
            client.hear("half!");
            if reset {
                service.reset();
            } else {
                drop(service);
            }
            assert_eq!(client.hear_fin(), "");
            drop(client);
            self.forgotten();
        }
    }

    fn nobody(&mut self, endpoint: &str) {
        let mut client = Peer::dial(self.to);
        client.say(&head("GET /nobody", "").replace("web", endpoint));
        client.hear("\"code\":\"no_upstream\"");
        drop(client);
        self.forgotten();
    }

    /// Drains the agent and then the node.
    fn drained(&mut self) {
        let tunnels = self.workers.first_mut().unwrap();
        tunnels.next_scene();
        self.mail.send(Address::Worker(WorkerId(0)), agent::Message::Drain);
        tunnels.acted("a close", |action| matches!(action, Action::Close(_)));
        self.clients().heard("Routes(Routes");
        self.clients().next_scene();
        self.nobody("web");
        self.mailboxes.send(Address::Node, node::Message::drain());
    }
}

fn head(line: &str, fields: &str) -> String {
    format!("{line} HTTP/1.1\r\nHost: here.example\r\nX-Pico-Endpoint: web\r\n{fields}\r\n")
}
