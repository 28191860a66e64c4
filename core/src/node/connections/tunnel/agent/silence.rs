//! Pings the agent of a serving tunnel for its [`SilenceDetector`], and reports the verdicts.

use super::AgentConnection;
use crate::basics::time::Instant;
use crate::node::connections::connection::Action;
use crate::node::connections::tunnel::silence::{SilenceDetector, Step};
use crate::protocols::rpc;

impl AgentConnection {
    /// Tests whether the agent responds, because another tunnel of its endpoint has gone silent.
    pub(in crate::node) fn probe_urgently(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        self.detect_silence(now, |silence| silence.probe_urgently(now));
    }

    /// Passes an input to the detector of a serving tunnel, and performs the resulting step.
    pub(super) fn detect_silence(
        &mut self,
        now: Instant,
        input: impl FnOnce(&mut SilenceDetector) -> Option<Step>,
    ) {
        if let Some(registration) = &mut self.registration
            && registration.is_serving
            && let Some(step) = input(&mut registration.silence)
        {
            self.perform_silence_step(now, step);
        }
    }

    #[cold]
    pub(super) fn perform_silence_step(&mut self, now: Instant, step: Step) {
        let Some(registration) = &mut self.registration else { return };
        match step {
            Step::Ping => self.stage.handle_rpc_input(now, rpc::Input::Ping),
            Step::ReportSilent | Step::ReportResponsive => {
                let is_silent = step == Step::ReportSilent;
                // A shortcut is not ranked like an upstream, but avoided while it is unconfirmed.
                if is_silent && registration.bypassed_node.is_some() {
                    self.actions.push_back(Action::TunnelUnresponsive);
                }
                registration.origin.state.is_silent = is_silent;
                self.actions.push_back(registration.state_report());
            }
        }
    }
}
