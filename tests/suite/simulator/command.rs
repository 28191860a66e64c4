//! Tests of the `pico-sim` command line, with both text and JSON output.

use pico_support::effort;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// Runs the `pico-sim` binary with the given arguments.
fn sim(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_test-pico-sim"));
    let output = command.args(arguments).stdin(Stdio::null()).output();
    output.expect("the binary was built for this test")
}

/// Like [`sim`], for a command that generates cases from seeds. At the default level of effort, it
/// applies the seeds to a small scenario instead, because a generated case can take seconds.
fn sim_seeded(arguments: &[&str]) -> Output {
    if effort::is_quick() {
        sim(&[arguments, &["--scenario", "calm"]].concat())
    } else {
        sim(arguments)
    }
}

fn code(output: &Output) -> i32 {
    output.status.code().expect("the process was not killed by a signal")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).expect("the output is UTF-8")
}

/// Parses each line of standard output as JSON.
fn json(output: &Output) -> Vec<Value> {
    let all = text(&output.stdout);
    let parse = |line: &str| serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}"));
    all.lines().map(parse).collect()
}

/// Returns the path of a temporary file. `name` must be unique among these tests.
fn temp_file(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("sim-command-{name}"))
}

fn as_text(path: &Path) -> &str {
    path.to_str().expect("the path is UTF-8")
}

/// Writes a case that always violates an invariant, because its network is too slow to deliver
/// request headers within the timeout. Returns the file's path.
fn failing_case(name: &str) -> PathBuf {
    let path = temp_file(name);
    let case = "seed: 5\nshape: { agents: 2, endpoints: 1, clients: 1 }\n\
                load: { requests: 9, late: 3, kinds: [] }\nheal: 5s\n\
                link: { rate: 20 }\n\
                faults:\n\
                - { fault: pause, who: agent-1, at: 1s, lasts: 500ms }\n\
                - { fault: drift, who: agent-0, ppm: 100 }\n";
    std::fs::write(&path, case).expect("the temporary directory is writable");
    path
}

#[test]
fn run_without_violations_prints_a_summary_and_exits_with_0() {
    let output = sim(&["run", "--scenario", "calm", "--for", "3s"]);
    assert_eq!(code(&output), 0, "{output:?}");
    let stdout = text(&output.stdout);
    assert!(stdout.contains("all invariants held") && stdout.contains("complete"), "{stdout}");
}

#[test]
fn generated_case_fits_the_requested_duration() {
    for seed in 1..=effort::of(1, 6, 6) {
        let output = sim(&["run", "--seed", &seed.to_string(), "--for", "2s"]);
        assert_eq!(code(&output), 0, "{output:?}");
    }
}

#[test]
fn run_with_json_prints_one_object() {
    let output = sim_seeded(&["run", "--seed", "3", "--faults", "off", "--json"]);
    let objects = json(&output);
    assert_eq!(objects.len(), 1);
    assert_eq!(objects[0]["held"], true);
    assert_eq!(objects[0]["seed"], 3);
    assert!(objects[0]["requests"]["complete"].as_u64() > Some(0), "{}", objects[0]);
}

#[test]
fn a_saved_case_replays_to_the_same_hash() {
    let file = temp_file("saved.yaml");
    let drawn = sim_seeded(&[
        "run",
        "--seed",
        "4",
        "--set",
        "link.loss=0.02",
        "-o",
        as_text(&file),
        "--json",
    ]);
    let replayed = sim(&["replay", as_text(&file), "--json"]);
    let [drawn, replayed] = [drawn, replayed].map(|output| json(&output)[0]["trace"].clone());
    assert!(drawn.as_str().is_some_and(|sum| sum.len() == 16), "{drawn}");
    assert_eq!(drawn, replayed);
    let other = sim_seeded(&["run", "--seed", "5", "--json"]);
    assert_ne!(json(&other)[0]["trace"], drawn);
}

#[test]
fn violation_exits_with_1_and_prints_the_replay_command() {
    let file = failing_case("broken.yaml");
    let output = sim(&["replay", as_text(&file)]);
    assert_eq!(code(&output), 1, "{output:?}");
    // The command has quotes if the path contains a space.
    let stdout = text(&output.stdout).replace('\'', "");
    let replay = format!("replay:  pico-sim replay {}", as_text(&file));
    for part in ["seed 5", "revision ", "invariant 6 (answered) violated at ", &replay] {
        assert!(stdout.contains(part), "{part:?} is missing in: {stdout}");
    }
}

#[test]
fn shrunk_case_violates_the_same_invariant() {
    let (file, small) = (failing_case("large.yaml"), temp_file("small.yaml"));
    let output =
        sim(&["shrink", as_text(&file), "-o", as_text(&small), "--budget", "90", "--json"]);
    assert_eq!(code(&output), 1, "{output:?}");
    let shrunk = &json(&output)[0];
    // The faults are not the cause, so none remains.
    assert_eq!(shrunk["case"]["faults"].as_array().map(Vec::len), Some(0), "{shrunk}");
    let replayed = sim(&["replay", as_text(&small), "--json"]);
    assert_eq!(code(&replayed), 1);
    let replayed = &json(&replayed)[0];
    assert_eq!(replayed["broken"]["invariant"], shrunk["broken"]["invariant"]);
}

#[test]
fn swarm_results_do_not_depend_on_the_thread_count() {
    let (range, count) = effort::of(("0..4", 4), ("0..4", 4), ("0..12", 12));
    let swarm = |jobs| {
        let seeds = ["swarm", "--seeds", range, "--json", "--all", "--traces", "--jobs", jobs];
        json(&sim_seeded(&seeds))
    };
    let (one, three) = (swarm("1"), swarm("3"));
    assert_eq!(one, three);
    let traced = one.iter().filter(|line| line["trace"].is_string()).count();
    assert_eq!(traced, count);
    let last = one.last().expect("the last line is the summary");
    assert_eq!(last["played"], count);
    assert!(last["coverage"]["connection-reused"].as_u64() > Some(0), "{last}");
}

#[test]
fn swarm_stops_at_the_first_violation_and_prints_its_seed() {
    let arguments = ["swarm", "--seeds", "7..9999", "--set", "link.rate=20", "--jobs", "2"];
    let output = sim(&[&arguments[..], &["--faults", "off"]].concat());
    assert_eq!(code(&output), 1, "{output:?}");
    let stdout = text(&output.stdout);
    assert!(stdout.contains("pico-sim run --seed "), "{stdout}");
    assert!(stdout.contains("--faults off --set link.rate=20"), "{stdout}");
    assert!(stdout.trim_end().ends_with(", 1 with violations"), "{stdout}");
}

#[test]
fn explain_traces_a_request_concisely() {
    let story = ["explain", "--scenario", "calm", "--for", "3s", "--request", "2"];
    let output = sim(&story);
    assert_eq!(code(&output), 0, "{output:?}");
    let stdout = text(&output.stdout);
    assert!(stdout.contains("what happened to request 2"), "{stdout}");
    // The output follows the request from client to node, agent and service, with each line's
    // cause.
    for part in ["client-", "node-0", "agent-", "service-", "HTTP/1.1\"", "  ["] {
        assert!(stdout.contains(part), "{part:?} is missing in: {stdout}");
    }
    assert!(stdout.lines().count() < 90, "{stdout}");
    let object = &json(&sim(&[&story[..], &["--json"]].concat()))[0];
    assert!(object["lines"].as_array().is_some_and(|lines| lines.len() > 8), "{object}");
}

#[test]
fn explain_traces_the_request_of_a_violation() {
    let file = failing_case("told.yaml");
    let output = sim(&["explain", as_text(&file)]);
    assert_eq!(code(&output), 1, "{output:?}");
    let stdout = text(&output.stdout);
    assert!(
        stdout.contains("invariant 6 (answered)") && stdout.contains("\nrequest\n"),
        "{stdout}"
    );
}

#[test]
fn output_does_not_replace_another_kind_of_file() {
    let file = temp_file("server-configuration.yaml");
    let configuration = "proxy: { agents: true }\n";
    std::fs::write(&file, configuration).expect("the directory is writable");
    for command in ["run", "shrink", "report"] {
        let output = sim(&[command, "--scenario", "calm", "-o", as_text(&file)]);
        assert_eq!(code(&output), 2, "{output:?}");
        assert_eq!(std::fs::read_to_string(&file).expect("the file exists"), configuration);
    }
}

fn report_data(html: &str) -> Value {
    let data = html.split("id=\"data\">").nth(1).and_then(|rest| rest.split("</script>").next());
    serde_json::from_str(data.expect("the page embeds its data")).expect("the data is JSON")
}

#[test]
fn run_and_report_list_the_same_failed_connections() {
    let page = temp_file("connections.html");
    let case =
        ["--failure", "crash", "--nodes", "1", "--set", "shape.tcp=true", "--set", "load.every=1s"];
    let (stdout, object) = both(&[&["run"], &case[..]].concat());
    let failed = object["failed"].as_array().expect("a list");
    let first = failed.iter().filter_map(|it| it["scheduled_s"].as_f64()).reduce(f64::min);
    let first = first.expect("a single server has no failover");
    assert!(stdout.contains(&format!("scheduled from {first:.1} s")), "{stdout}");
    sim(&[&["report", "-o", as_text(&page)], &case[..]].concat());
    let data = report_data(&std::fs::read_to_string(&page).expect("the report was written"));
    let connections = data["requests"].as_array().expect("a list");
    assert_eq!(connections.iter().filter(|it| it["class"] == "cut").count(), failed.len());
    assert_eq!(data["heading"]["has_failures"], true);
}

#[test]
fn cut_websocket_is_not_listed_as_a_truncated_response() {
    let output = sim(&["run", "--failure", "crash", "--nodes", "1", "--sessions", "websocket"]);
    assert!(text(&output.stdout).contains("12  cut WebSocket"), "{output:?}");
}

#[test]
fn setting_without_effect_is_an_error() {
    let file = temp_file("without-effect.yaml");
    std::fs::write(&file, "shape: { tcp: true, forwarders: true }").unwrap();
    let rollout = "config.rollout.upstream.heartbeat=2s";
    for (arguments, key) in [
        (&["rehearse", as_text(&file)][..], "shape.forwarders"),
        (&["run", "--failure", "none", "--set", rollout], "config.rollout"),
        (&["run", "--deployment", "--set", rollout], "config.rollout"),
        (&["rehearse", "--failure", "agent-loss", "--set", rollout], "config.rollout"),
        (&["rehearse", "--set", "shape.standby=true"], "shape.standby"),
        (&["rehearse", "--set", "shape.tcp=true", "--set", "load.kinds=[events]"], "load.kinds"),
        (&["rehearse", "--for", "5m"], "--for"),
        (&["run", "--failure", "crash", "--set", "heal=5m"], "heal"),
        (&["run", "--scenario", "calm", "--set", "shape.tcp-ways=[connect]"], "shape.tcp-ways"),
    ] {
        let output = sim(arguments);
        assert_eq!(code(&output), 2, "{arguments:?}");
        assert!(text(&output.stderr).contains(&format!("{key} has no effect")), "{output:?}");
    }
    assert_eq!(code(&sim(&["run", "--failure", "crash", "--set", rollout, "--show"])), 0);
    // A generated case can have such keys, and its file must stay readable.
    assert_eq!(code(&sim(&["run", as_text(&file), "--show"])), 0);
}

#[test]
fn saved_deployment_opens_despite_a_key_without_effect() {
    let file = temp_file("saved-deployment.yaml");
    std::fs::write(&file, "config: {}\nseed: 1\nshape: { tcp: true, forwarders: true }").unwrap();
    let shown = json(&sim(&["run", as_text(&file), "--show", "--json"]));
    assert_eq!(shown[0]["shape"]["agents"], 2);
}

#[test]
fn report_is_a_self_contained_html_page() {
    let page = temp_file("report.html");
    let output = sim_seeded(&["report", "--seed", "6", "-o", as_text(&page), "--json"]);
    assert_eq!(json(&output)[0]["seed"], 6);
    let html = std::fs::read_to_string(&page).expect("the report was written");
    for outside in ["http://", "https://", " src=", "@import", "url("] {
        assert!(!html.contains(outside), "the page asks for {outside}");
    }
    let data = report_data(&html);
    assert!(data["requests"].as_array().is_some_and(|all| !all.is_empty()));
    assert!(data["messages"].as_array().is_some_and(|all| !all.is_empty()));
    let lanes = data["lanes"].as_array().map(Vec::len);
    assert!(lanes > Some(3), "{lanes:?}");
}

#[test]
fn report_counts_the_failed_and_the_slow_requests_of_the_readmes_example() {
    let page = temp_file("zone-loss.html");
    let case = ["--agents", "2", "--failure", "zone-loss", "--seed", "7"];
    let output = sim(&[&["report", "-o", as_text(&page)], &case[..]].concat());
    let printed = text(&output.stdout);
    assert!(printed.contains("2 failed, 17 over 1 s"), "update the README too: {printed}");
}

#[test]
fn speed_benchmark_reports_the_event_rate() {
    let load = ["--scenario", "load", "--agents", "2", "--rate", "5"];
    let gossip = ["--scenario", "gossip", "--nodes", "3"];
    let swarm = ["--scenario", "swarm", "--seeds", "1"];
    for (what, answered) in [(&load[..], 10), (&gossip, 0), (&swarm, 0)] {
        let output = sim(&[&["bench", "--json", "--for", "2s", "--runs", "1"], what].concat());
        assert_eq!(code(&output), 0, "{output:?}");
        let objects = json(&output);
        assert_eq!(objects.len(), 1);
        assert!(objects[0]["events_per_s"].as_f64() > Some(0.0), "{objects:?}");
        assert!(objects[0]["answered"].as_u64() >= Some(answered), "{objects:?}");
    }
}

#[test]
fn gossip_benchmark_reports_durations_with_their_targets() {
    let small = ["--nodes", "4", "--runs", "2", "--endpoints", "30", "--changes", "50"];
    for scenario in ["convergence", "suspicion", "detection", "heal", "join", "churn"] {
        let output = sim(&[&["bench", "--json", "--scenario", scenario], &small[..]].concat());
        assert_eq!(code(&output), 0, "{scenario}: {output:?}");
        let [object] = &json(&output)[..] else { panic!("{scenario}: {output:?}") };
        let number = |name: &str| object[name].as_u64();
        assert_eq!(number("nodes"), Some(4));
        assert_eq!(number("without_end"), Some(0), "{scenario}: {object}");
        assert!(number("spans") >= Some(2), "{scenario}: {object}");
        assert!(number("median_ms") <= number("p99_ms"), "{scenario}: {object}");
        assert!(number("p99_ms") > Some(0), "{scenario}: {object}");
        let theory = ["convergence", "suspicion"].contains(&scenario);
        assert_eq!(number("theory_ms").is_some(), theory, "{scenario}: {object}");
        let amounts: Vec<u64> = object["amounts"]
            .as_array()
            .expect("a list")
            .iter()
            .map(|amount| amount["number"].as_u64().expect("a number"))
            .collect();
        match (scenario, &amounts[..]) {
            // Three nodes have 30 endpoints each, and a name and its weight take at least two
            // bytes.
            ("join", [ready, whole]) => assert!(3 * 30 * 2 < *ready && ready <= whole, "{object}"),
            ("churn", [bytes_s]) => assert!(*bytes_s > 0, "{object}"),
            (_, amounts) => assert_eq!(amounts, [0; 0], "{scenario}: {object}"),
        }
        let furnished = ["join", "churn"].contains(&scenario);
        assert_eq!(number("endpoints") >= Some(3 * 30), furnished, "{scenario}: {object}");
    }
    let output = sim(&["bench", "--json", "--scenario", "convergence", "--nodes", "10"]);
    let [object] = &json(&output)[..] else { panic!("{output:?}") };
    assert_eq!((&object["target_ms"], &object["met"]), (&Value::from(300), &Value::from(true)));
}

#[test]
fn gossip_benchmark_reports_false_deaths_and_idle_bandwidth() {
    let small = ["--nodes", "10", "--runs", "1", "--watch", "60s"];
    for (scenario, what) in [
        ("false-deaths", "held dead in 0 node-hours"),
        ("slow-nodes", "healthy held dead"),
        ("idle", "bytes/s of each"),
    ] {
        let output = sim(&[&["bench", "--json", "--scenario", scenario], &small[..]].concat());
        assert_eq!(code(&output), 0, "{scenario}: {output:?}");
        let [object] = &json(&output)[..] else { panic!("{scenario}: {output:?}") };
        assert_eq!(object["what"], what);
        let number = object["number"].as_u64().expect("a number");
        assert_eq!(number > 0, scenario == "idle", "{scenario}: {object}");
        assert_eq!(object["met"], true, "{scenario}: {object}");
    }
}

#[test]
fn memory_benchmark_reports_bytes_per_endpoint_with_the_target() {
    let small = ["--nodes", "2", "--endpoints", "20000", "--names", "drawn"];
    let output = sim(&[&["bench", "--json", "--scenario", "memory"], &small[..]].concat());
    assert_eq!(code(&output), 0, "{output:?}");
    let [object] = &json(&output)[..] else { panic!("{output:?}") };
    let amount = &object["amounts"][0];
    assert_eq!((&object["endpoints"], &amount["target"]), (&40_000.into(), &96.into()));
    // An endpoint's name alone takes 20 bytes.
    assert!(amount["number"].as_u64() > Some(20), "{object}");
}

#[test]
fn scenarios_command_lists_the_built_in_scenarios() {
    let output = sim(&["scenarios", "--json"]);
    let names: Vec<Value> = json(&output).iter().map(|it| it["name"].clone()).collect();
    assert!(names.contains(&"zone-loss".into()) && names.len() >= 7, "{names:?}");
}

#[test]
fn usage_error_prints_one_line_and_exits_with_2() {
    let bad = temp_file("bad.yaml");
    std::fs::write(&bad, "seed: 1\nfaults:\n  - fault: flood\n")
        .expect("the case file can be written");
    let bad = as_text(&bad);
    for (arguments, why) in [
        (&["replay", "no/such/file.yaml"][..], "no/such/file.yaml"),
        (&["replay", bad], "flood"),
        (&["run", "--seed", "1", "--nodes", "0"], "shape.nodes must not be 0"),
        (&["run", "--seed", "1", "--set", "link.los=1"], "unknown key"),
        (&["run", "--scenario", "clam"], "unknown scenario clam"),
        (&["run", "calm"], "--scenario calm"),
        (&["run", "--seed", "1", "--set", "heal=5"], "a duration such as"),
        (&["run", "--seed", "one"], "'one'"),
        (&["run"], "--seed or --scenario"),
        (&["swarm", "--seeds", "9..3"], "0..1000"),
        (&["swarm", "--seeds", "0..60", "--set", "shape.agents=2"], "unknown host or group"),
        (&["swarm", "--seeds", "0..60", "--time-box", "0s"], "no seed was simulated"),
        (&["explain", "--seed", "1", "--request", "999"], "no request 999"),
        (&["bench", "--scenario", "rumours"], "unknown benchmark rumours"),
        (&["frobnicate"], "frobnicate"),
        (&["shrink", bad], "--output <FILE>"),
        (
            &["shrink", "--scenario", "calm", "-o", "/no/such/place/small.yaml"],
            "/no/such/place/small.yaml: ",
        ),
        (&["run", "--seed", "-1"], "'-1' for '--seed <SEED>'"),
        (&["run", "--seed", "1", "--for", "300years"], "heal must be at most 720h"),
        (&["run", "--seed", "1", "--set", "shape.http-timeout=5s"], "must be 30s to 2m"),
        (&["run", "--seed", "1", "--set", "shape=3"], "expected a mapping"),
        (&["run", "--scenario", "rolling-nodes", "--nodes", "9"], "the last of 9 hosts at 7m 20s"),
        (&["run", "--scenario", "node-loss", "--nodes", "1"], "\"node-1\""),
    ] {
        let output = sim(arguments);
        assert_eq!(code(&output), 2, "{arguments:?}: {output:?}");
        // Ignore the progress lines that a slow run prints.
        let stdout = text(&output.stderr);
        let stdout =
            stdout.lines().filter(|line| !line.ends_with(" per second")).collect::<Vec<_>>();
        let stdout = stdout.join("\n");
        assert_eq!(stdout.lines().count(), 1, "{arguments:?}: {stdout}");
        assert!(
            stdout.starts_with("pico-sim: ") && stdout.contains(why),
            "{arguments:?}: {stdout}"
        );
        assert!(output.stdout.is_empty(), "{arguments:?}: {output:?}");
    }
}

/// Runs a command twice and returns its text output and its `--json` output.
fn both(arguments: &[&str]) -> (String, Value) {
    let stdout = text(&sim(arguments).stdout);
    let object = json(&sim(&[arguments, &["--json"]].concat())).remove(0);
    (stdout, object)
}

#[test]
fn summary_reports_requests_before_during_and_after_a_zone_loss() {
    let (stdout, object) = both(&["run", "--scenario", "zone-loss"]);
    for part in ["before the faults", "during the faults", "after the faults", "over 1 s"] {
        assert!(stdout.contains(part), "{part:?} is missing in: {stdout}");
    }
    assert!(stdout.contains("faults from 30.0 s to 90.0 s"), "{stdout}");
    assert!(stdout.contains("they reached: zone-1 "), "{stdout}");
    let phases = object["phases"].as_array().expect("a list");
    let [before, during, after] = &phases[..] else { panic!("{object}") };
    let longest = |phase: &Value| phase["took_s"]["longest"].as_f64().expect("a number");
    // A request that starts just before the faults can be slow too.
    assert!(before["over_1s"].as_u64() < Some(5) && longest(after) < 1.0, "{object}");
    assert!(
        longest(during) > 15.0 && (1..20).contains(&during["over_1s"].as_u64().expect("a number")),
        "{object}"
    );
    let failed = object["failed"].as_array().map(Vec::len);
    let told = phases.iter().map(|phase| phase["failed"].as_u64().expect("a number"));
    assert_eq!(failed, usize::try_from(told.sum::<u64>()).ok(), "{object}");
}

#[test]
#[ignore = "slow"]
fn summary_reports_reconnection_time_and_tunnel_distribution() {
    let (stdout, object) = both(&["run", "--scenario", "node-loss"]);
    assert!(stdout.contains("node-1 died at 40.0 s with "), "{stdout}");
    assert!(
        stdout.contains("the last reconnected ") && stdout.contains("5 nodes at the end"),
        "{stdout}"
    );
    let [gone] = &object["returns"].as_array().expect("a list")[..] else { panic!("{object}") };
    assert_eq!((&gone["node"], &gone["told"]), (&"node-1".into(), &false.into()));
    assert!(gone["agents"].as_u64() > Some(0) && gone["agents"] == gone["back"], "{gone}");
    assert!(gone["last_back_s"].as_f64() > Some(40.0), "{gone}");
    let nodes = object["ended"]["nodes"].as_array().expect("a list");
    let held = nodes.iter().map(|node| node["tunnels"].as_u64().expect("a number"));
    assert_eq!((nodes.len(), held.sum::<u64>()), (5, 200), "{object}");
    assert_eq!((&object["cluster"]["nodes"], &object["cluster"]["lives"]), (&5.into(), &6.into()));
}

#[test]
#[ignore = "slow"]
fn rolling_restart_covers_all_nodes_of_a_resized_cluster() {
    let rolling = ["run", "--scenario", "rolling-nodes", "--nodes", "3", "--for", "4m"];
    let (_, object) = both(&rolling);
    let told: Vec<_> = object["returns"].as_array().expect("a list").iter().collect();
    assert!(told.iter().all(|of| of["told"] == true), "{object}");
    assert_eq!((&object["cluster"]["nodes"], &object["cluster"]["lives"]), (&3.into(), &6.into()));
    assert_eq!(object["failed"], Value::Array(Vec::new()));
}

#[test]
fn summary_omits_latencies_if_there_are_no_requests() {
    let (stdout, object) = both(&["run", "--scenario", "bad-link", "--gossip"]);
    assert!(stdout.starts_with("0 requests ") && !stdout.contains(" ms"), "{stdout}");
    assert_eq!(object["took_s"]["median"], Value::Null);
}

#[test]
#[ignore = "slow"]
fn explanation_shows_the_hops_faults_and_causes_of_a_request() {
    let explain = ["explain", "--scenario", "zone-loss", "--request"];
    // Find a request that was sent just after the zone failed and was retried. Each attempt
    // simulates the scenario, so start with a number that is known to match.
    let again = (293..310).chain(285..293).map(|number: u32| number.to_string()).find(|number| {
        let stdout = sim(&[&explain[..], &[number]].concat()).stdout;
        let stdout = String::from_utf8_lossy(&stdout);
        let is_hop = |line: &&str| line.starts_with("  at ") && line.contains(" forwarded it to ");
        stdout.lines().filter(is_hop).count() == 2 && stdout.contains("response from service-0/0")
    });
    let (stdout, object) = both(&[&explain[..], &[&again.expect("the value exists")]].concat());
    assert!(stdout.contains("zone-1 loses power"), "{stdout}");
    let lines = object["lines"].as_array().expect("a list");
    let last = lines
        .iter()
        .rfind(|line| line["who"] == "client-0")
        .expect("the client received a response");
    // Follow the chain of causes from the client's response back to its request.
    let mut way = vec![last];
    while let Some(because) = way[way.len() - 1]["because"].as_u64() {
        let because = usize::try_from(because).expect("the line index fits in a usize");
        way.push(&lines[because - 1]);
    }
    let whos: Vec<&str> = way.iter().filter_map(|line| line["who"].as_str()).collect();
    for who in ["agent-0", "service-0", "node-0/"] {
        assert!(
            whos.iter().any(|one| one.starts_with(who)),
            "{who} is not on the way back {whos:?}: {stdout}"
        );
    }
}

#[test]
fn violation_includes_debug_output_only_with_trace() {
    let file = failing_case("words.yaml");
    let (stdout, object) = both(&["replay", as_text(&file)]);
    let detail = object["broken"]["detail"].as_str().expect("text");
    for text in [stdout.as_str(), detail] {
        assert!(text.contains("got ") && text.contains("planned: "), "{text}");
        assert!(!text.contains(" { ") && !text.contains("Plan"), "{text}");
    }
    let traced = text(&sim(&["replay", as_text(&file), "--trace"]).stdout);
    assert!(traced.contains("debug data: Record {"), "--trace must print the debug data");
}

#[test]
fn set_option_accepts_yaml_lists() {
    let show = ["run", "--scenario", "calm", "--show", "--json"];
    let object = json(&sim(&[&show[..], &["--set", "load.kinds=[upgrade, events]"]].concat()));
    assert_eq!(object[0]["load"]["kinds"], serde_json::json!(["upgrade", "events"]));
}

#[test]
fn case_file_error_names_the_key_and_no_rust_types() {
    let bad = temp_file("key.yaml");
    for (case, key) in [
        ("load: { requests: many }\n", "load.requests: "),
        ("shape: 3\n", "shape: "),
        (
            "faults:\n- { fault: drift, who: nodes, ppm: 1 }\n- { fault: drift, who: 1s }\n",
            "faults[1]: ",
        ),
        ("heal: 5s\nfaults:\n- { fault: crash, who: node-0, at: 9s }\n", "node-0 crashes, at 9"),
    ] {
        std::fs::write(&bad, case).expect("the case file can be written");
        let output = sim(&["replay", as_text(&bad)]);
        let stdout = text(&output.stderr);
        assert_eq!((code(&output), stdout.lines().count()), (2, 1), "{stdout}");
        assert!(stdout.contains(key), "{key}: {stdout}");
        for word in ["u64", "struct", " { ", "Crash"] {
            assert!(!stdout.contains(word), "{word}: {stdout}");
        }
    }
}

#[test]
fn rehearsal_has_a_row_per_failure_and_its_expectations_set_the_exit_code() {
    let config = temp_file("pico.yaml");
    std::fs::write(&config, "upstream: { heartbeat: 2s }\ngrace-period: 10s\nlog: { level: warn }")
        .unwrap();
    let options = ["--config", as_text(&config), "--set", "load.every=1s", "--set", "warm-up=2s"];
    let rehearse =
        |more: &[&str]| sim(&[&["rehearse", "--seeds", "0..2"], &options[..], more].concat());
    let output = rehearse(&["--json"]);
    assert_eq!(code(&output), 0, "{}", text(&output.stderr));
    assert!(text(&output.stderr).contains(r#""ignored":["log.level"]"#));
    let rows = json(&output);
    let failed = |name: &str| &rows.iter().find(|row| row["failure"] == name).unwrap()["failed"];
    assert_eq!((rows.len(), &failed("none")["max"]), (7, &0.into()));
    assert!(failed("crash")["min"].as_u64() > Some(0), "a single server has no failover");
    let cut = |row: &Value| ["websockets_cut", "forwards_cut"].map(|key| row[key]["max"].as_u64());
    assert_eq!([cut(&rows[0]), cut(&rows[1])], [[Some(0), Some(0)], [Some(12), Some(0)]]);

    let output = rehearse(&["--failure", "crash", "--set", "expect.failed=0", "--json"]);
    assert_eq!(code(&output), 1);
    let row = &json(&output)[0];
    let replay: Vec<_> = row["replay"].as_str().unwrap().split(' ').skip(1).collect();
    let run = sim(&[&replay[..], &["--json"]].concat());
    assert_eq!(json(&run)[0]["whole_run"]["failed"], row["failed"]["max"]);
    assert_eq!(code(&rehearse(&["--failure", "none", "--set", "expect.failed=0"])), 0);
}

#[test]
fn every_command_takes_a_case_file_and_options() {
    let file = failing_case("everywhere.yaml");
    let shrunk = temp_file("everywhere-shrunk.yaml");
    let options = [as_text(&file), "--set", "faults.0.lasts=100ms"];
    for command in [
        &["run", "--seed", "2"][..],
        &["replay", "--seed", "2"],
        &["explain"],
        &["swarm", "--seeds", "2"],
        &["shrink", "--budget", "3", "-o", as_text(&shrunk)],
    ] {
        let output = sim(&[command, &options].concat());
        assert_eq!(code(&output), 1, "{command:?}: {}", text(&output.stderr));
    }
    let saved = std::fs::read_to_string(&shrunk).unwrap();
    assert!(saved.contains("rate: 20") && !saved.contains("workers"), "{saved}");
}

#[test]
fn rehearsal_that_would_mislead_is_refused() {
    let fault = "faults=[{fault: pause, who: node-0, at: 30s, lasts: 2m}]";
    for (assignment, expected) in [
        ("load.every=5m", "yields 0"),
        ("shape.endpoints=5", "must not exceed shape.agents"),
        ("load.requests=100", "increase heal"),
        ("faults=[{fault: crash, who: node-0, at: 5s, back: 5s}]", "no request is sent"),
        ("faults=[{fault: stop, who: node-0, at: 1s, back: 1s}]", "no request is sent"),
    ] {
        let output = sim(&["rehearse", "--set", fault, "--set", assignment]);
        assert_eq!(code(&output), 2);
        assert!(text(&output.stderr).contains(expected), "{}", text(&output.stderr));
    }
}

#[test]
fn deployment_runs_until_its_own_faults_have_ended() {
    let fault = "faults=[{fault: crash, who: agents, at: 100s, back: 30s}]";
    let output =
        sim(&["rehearse", "--seed", "1", "--json", "--set", "load.every=1s", "--set", fault]);
    assert_eq!(code(&output), 0, "{}", text(&output.stderr));
    let [row] = &json(&output)[..] else { panic!("{}", text(&output.stdout)) };
    assert_eq!(row["requests"], 260);
    assert!(row["failed"]["min"].as_u64() > Some(50), "{row}");
}

#[test]
fn file_with_the_wrong_option_is_named_with_the_right_one() {
    let file = temp_file("wrong-option.yaml");
    for (content, expected) in [
        ("connect: { url: 'https://pico.example.com' }", "with --agent-config"),
        ("load: { every: 1s }", "without --config"),
    ] {
        std::fs::write(&file, content).unwrap();
        let output = sim(&["rehearse", "--config", as_text(&file)]);
        assert_eq!(code(&output), 2);
        assert!(text(&output.stderr).contains(expected), "{}", text(&output.stderr));
    }
}

#[test]
fn case_file_keeps_the_single_node_of_a_configuration() {
    let [config, case] = [("single.yaml", "drain-delay: 3s"), ("load.yaml", "load: {every: 1s}")]
        .map(|(name, text)| {
            let path = format!("{}/sim-command-{name}", env!("CARGO_TARGET_TMPDIR"));
            std::fs::write(&path, text).unwrap();
            path
        });
    let set = "config.server.drain-delay=1s";
    let output = sim(&["run", &case, "--config", &config, "--set", set, "--show"]);
    assert!(text(&output.stdout).contains("nodes: 1\n"));
    assert!(text(&output.stderr).contains("drain-delay=1s"));
    assert!(text(&sim(&["run", &config]).stderr).contains("pass it with --config"));
}
