//! The configuration of Caddy in front of a node. Caddy obtains the certificates on demand.

use super::PROXY_ADDRESS_KEY;
use super::files::NewFile;
use super::plan::{Plan, indent};

pub(super) fn files(plan: &Plan) -> Vec<NewFile> {
    vec![NewFile::public(FILE, render_caddyfile(plan))]
}

/// Returns the step that connects Caddy to the node.
pub(super) fn setup_instructions(plan: &Plan) -> String {
    format!(
        "\
Add these lines at the top of /etc/caddy/Caddyfile ({FILE} has a copy). If that file
   already starts with a block of global options, move on_demand_tls into that block.

{}
   Then reload Caddy:

     sudo systemctl reload caddy
",
        indent(&render_caddyfile(plan))
    )
}

/// The site has no name, which serves custom domains too. With a wildcard name, Caddy 2.10 and
/// later can stop managing the certificates of existing sites under the domain.
fn render_caddyfile(plan: &Plan) -> String {
    let node = plan.config_value(PROXY_ADDRESS_KEY);
    format!(
        "\
{{
    on_demand_tls {{
        ask http://{node}/pico/v1/tls-permission
    }}
}}

# Pico serves all names that no other site has.
https:// {{
    tls {{
        on_demand
    }}
    # Pico trusts these headers, so clients must not set them.
    request_header -X-Forwarded-*
    request_header -X-Real-IP
    request_header -Client-Cert*
    @grpc header Content-Type application/grpc*
    reverse_proxy @grpc h2c://{node}
    # Caddy repeats these requests if a reused connection breaks, so they get a new connection.
    @once `method('TRACE') || header({{'Idempotency-Key': '*'}}) || header({{'X-Idempotency-Key': '*'}})`
    reverse_proxy @once {node} {{
        transport http {{
            compression off
            keepalive off
        }}
    }}
    reverse_proxy {node} {{
        transport http {{
            compression off
        }}
    }}
}}
"
    )
}

const FILE: &str = "pico.caddy";
