//! The configuration of nginx in front of a node. nginx cannot obtain a wildcard certificate, so it
//! reads the node's.

use super::files::NewFile;
use super::plan::{Plan, indent};
use super::web_server::{HTTP_PORT, HTTPS_PORT, ListeningSockets};
use super::{PROXY_ADDRESS_KEY, REDIRECT_ADDRESS_KEY};
use crate::commands::cert::shell_quote_path;
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

pub(super) fn files(plan: &Plan) -> Vec<NewFile> {
    let path_unit = format!(
        "[Unit]\nDescription=Watch the certificates that Pico renews for nginx\n\n\
         [Path]\nPathChanged={}\n\n[Install]\nWantedBy=paths.target\n",
        plan.export_directory().display()
    );
    vec![
        NewFile::public(SERVERS_FILE, render_server_blocks(plan)),
        NewFile::public(PROXY_FILE, render_proxy_directives(&plan.domain)),
        NewFile::public(PATH_UNIT, path_unit),
        NewFile::public(SERVICE_UNIT, RELOAD_UNIT.into()),
    ]
}

/// Returns the step that connects nginx to the node. `status` is the command that lists the
/// certificates.
pub(super) fn setup_instructions(plan: &Plan, status: &str) -> String {
    let units = [PATH_UNIT, SERVICE_UNIT]
        .map(|name| shell_quote_path(&plan.directory.join(name)))
        .join(" ");
    format!(
        "\
Wait until both certificates are valid, because nginx does not start without them:

     {status}

   Add these lines at the end of the http block in /etc/nginx/nginx.conf, so that your default
   site stays the default ({SERVERS_FILE} has a copy):

{}
   Reload nginx now, and after each renewal:

     sudo nginx -t && sudo systemctl reload nginx
     sudo cp {units} /etc/systemd/system/
     sudo systemctl enable --now {PATH_UNIT}
",
        indent(&render_server_blocks(plan))
    )
}

/// Checks that nginx and systemd read the path literally.
pub(super) fn check_literal_path(directory: &Path) -> Result<(), String> {
    let special =
        directory.to_string_lossy().chars().find(|character| "$\"\\*?[%".contains(*character));
    special.map_or(Ok(()), |character| {
        Err(format!("nginx needs a path without the character {character}"))
    })
}

/// Returns the addresses for the `listen` directives of `port`. They are those of the existing
/// sites: nginx ignores a server on all addresses where another server names the address.
pub(super) fn listen_addresses(
    listeners: &ListeningSockets,
    port: u16,
    has_ipv6: bool,
) -> Vec<IpAddr> {
    let mut all = listeners.addresses_on(port);
    if all.is_empty() {
        all = listeners.addresses_on(if port == HTTP_PORT { HTTPS_PORT } else { HTTP_PORT });
        if all.is_empty() && has_ipv6 {
            all.push(Ipv6Addr::UNSPECIFIED.into());
        }
        if !all.iter().any(IpAddr::is_ipv4) {
            all.insert(0, Ipv4Addr::UNSPECIFIED.into());
        }
    }
    all
}

fn render_server_blocks(plan: &Plan) -> String {
    let listen = |port: u16, options: &str| {
        let has_ipv6 = plan.public_addresses.iter().any(IpAddr::is_ipv6);
        let mut text = String::new();
        for ip in listen_addresses(&plan.listeners, port, has_ipv6) {
            let address = SocketAddr::new(ip, port).to_string();
            let _ =
                writeln!(text, "    listen {}{options};", address.trim_start_matches("0.0.0.0:"));
        }
        text
    };
    // Only this form of `http2` works both before and after nginx 1.25.1.
    let http = listen(HTTP_PORT, "");
    let https = listen(HTTPS_PORT, " ssl http2");
    let domain = &plan.domain;
    let proxy = plan.directory.join(PROXY_FILE);
    let node = plan.config_value(PROXY_ADDRESS_KEY);
    let redirect = plan.config_value(REDIRECT_ADDRESS_KEY);
    let mut text = format!(
        "\
upstream pico {{ server {node}; keepalive 32; }}
upstream pico_grpc {{ server {node}; keepalive 32; }}
map $http_upgrade $pico_connection {{ default upgrade; '' ''; }}
server {{
{http}    server_name {domain} *.{domain};
    proxy_set_header Host $host;
    proxy_set_header X-Forwarded-For $remote_addr;
    location / {{ proxy_pass http://{redirect}; }}
    location /pico/v1/ {{ proxy_pass http://{redirect}; {NO_LOGS} }}
}}
"
    );
    for name in [domain.clone(), format!("*.{domain}")] {
        let file = plan.export_directory().join(name.replace('*', "_") + ".pem");
        let file = file.display();
        let proxy = proxy.display();
        let _ = write!(
            text,
            "\
server {{
{https}    server_name {name};
    ssl_certificate \"{file}\";
    ssl_certificate_key \"{file}\";
    include \"{proxy}\";
}}
"
        );
    }
    text
}

/// Returns the directives that all HTTPS servers share.
fn render_proxy_directives(domain: &str) -> String {
    let [http, grpc] = ["proxy", "grpc"].map(|module| {
        let mut text = String::new();
        for (name, value) in HEADERS.into_iter().chain(REMOVED_HEADERS.map(|name| (name, "''"))) {
            let _ = writeln!(text, "{module}_set_header {name} {value};");
        }
        format!(
            "\
{text}{module}_ignore_headers X-Accel-Redirect X-Accel-Charset;
{module}_intercept_errors off;
{module}_next_upstream off;
{module}_ssl_server_name on;
{module}_ssl_name {domain};
{module}_ssl_verify off;
{module}_buffer_size 64k;
{module}_read_timeout 24h;
{module}_send_timeout 24h;
"
        )
    });
    format!(
        r#"# Forwards the requests of a server block to Pico.

location / {{
    if ($content_type ~* "^application/grpc($|[+;])") {{ grpc_pass grpcs://pico_grpc; }}
    proxy_pass https://pico;
}}
# These URLs can contain secrets, so they stay out of both logs.
location /pico/v1/ {{ proxy_pass https://pico; {NO_LOGS} }}

# Agents and clients use WebSocket.
proxy_http_version 1.1;
proxy_set_header Upgrade $http_upgrade;
proxy_set_header Connection $pico_connection;

# Stream bodies of any size. Pico applies its own limits and timeouts.
proxy_buffering off;
proxy_request_buffering off;
proxy_cache off;
proxy_redirect off;
proxy_buffers 4 64k;
proxy_busy_buffers_size 128k;
proxy_temp_file_write_size 128k;
large_client_header_buffers 4 64k;
client_max_body_size 0;
client_body_timeout 24h;
send_timeout 6m;

# Pico trusts X-Forwarded-* headers from nginx, so set or remove each one that a service uses.
# nginx must not repeat requests, because a repeated PUT can undo a later write.
# The connection to Pico stays on loopback, and needs no certificate verification.
{http}
# gRPC is a separate nginx module with its own settings.
{grpc}"#
    )
}

const SERVERS_FILE: &str = "pico-nginx.conf";
const PROXY_FILE: &str = "pico-nginx-proxy.conf";
const PATH_UNIT: &str = "pico-nginx.path";
const SERVICE_UNIT: &str = "pico-nginx.service";

const NO_LOGS: &str = "access_log off; error_log /dev/null;";
const HEADERS: [(&str, &str); 3] =
    [("Host", "$http_host"), ("X-Forwarded-For", "$remote_addr"), ("X-Forwarded-Proto", "$scheme")];
/// The headers that a node accepts from a trusted proxy and that services commonly rely on. nginx
/// cannot remove headers by prefix.
const REMOVED_HEADERS: [&str; 16] = [
    "X-Forwarded-Host",
    "X-Forwarded-Port",
    "X-Forwarded-Prefix",
    "X-Forwarded-Protocol",
    "X-Forwarded-Scheme",
    "X-Forwarded-Server",
    "X-Forwarded-Ssl",
    "X-Forwarded-Uri",
    "X-Forwarded-User",
    "X-Forwarded-Email",
    "X-Forwarded-Groups",
    "X-Forwarded-Preferred-Username",
    "X-Forwarded-Client-Cert",
    "X-Real-IP",
    "Client-Cert",
    "Client-Cert-Chain",
];

const RELOAD_UNIT: &str = "\
[Unit]
Description=Reload nginx after Pico has renewed a certificate

[Service]
Type=oneshot
# systemd ignores changes while this unit runs, so wait until Pico has written all files.
ExecStart=/bin/sleep 5
ExecStart=/bin/systemctl try-reload-or-restart nginx.service
";
