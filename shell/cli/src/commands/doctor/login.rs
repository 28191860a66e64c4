//! The check of the provider for browser login.

use super::context::Context;
use super::{Outcome, Problem};

/// Reports the callback URL, and checks that the provider responds and accepts the client.
pub(super) fn check(cx: &mut Context) -> Result<Outcome, Problem> {
    let Some(node) = cx.target.node() else {
        return Ok(Outcome::Skipped("the configuration is on the server".into()));
    };
    let server =
        node.load_and_validate().map_err(|why| Problem::new(why.0, "correct the configuration"))?;
    let (Some(provider), Some(callback)) = (&server.login, server.login_callback()) else {
        return Ok(Outcome::Skipped("login.issuer is not set".into()));
    };
    let register = format!("the callback URL to register is {callback}");
    match provider.check_registration((cx.new_client)(), &callback) {
        Ok(Some(why)) => Ok(Outcome::Passed(format!(
            "{} responds, but only a login can confirm the client secret, because a made-up code \
             yields {why:?}; {register}",
            provider.issuer
        ))),
        Ok(None) => Ok(Outcome::Passed(format!("{} responds; {register}", provider.issuer))),
        Err(why) => Err(Problem::new(why.to_string(), format!("{}; {register}", why.remedy()))),
    }
}
