//! Macros that turn scenarios over real sockets into tests, and the table of runtimes.
//!
//! A scenario is a function whose parameter selects the runtime. Each macro generates `#[test]`
//! functions in modules named after the runtimes, so the name of a failed test shows where it
//! failed. The compiler reports a scenario that no macro lists as dead code. Every generated test
//! is [`isolated`](crate::e2e::isolated).

/// Invokes the macro `$then` once per runtime. Its arguments are `$known` (passed through
/// unchanged), the name of the runtime's test module, the runtime's static in [`e2e`](crate::e2e),
/// and its `Platform` type.
#[doc(hidden)]
#[macro_export]
macro_rules! each_runtime {
    ($then:ident $known:tt) => {
        $crate::$then! { $known tokio TOKIO (::pico_runtime_tokio::Tokio) }
        $crate::$then! { $known async_std ASYNC_STD (::pico_runtime_async_std::AsyncStd) }
    };
}

/// Runs each scenario once, on tokio. Use this unless the runtime or the version matters.
///
/// A scenario is `fn name(on: &'static Runtime)` or `fn name(on: Pair)`. Attributes before its name,
/// such as `#[ignore = "slow"]`, apply to the test.
#[macro_export]
macro_rules! once {
    ($($(#[$attribute:meta])* $test:ident),* $(,)?) => {
        $crate::runtime_tests! { [$($(#[$attribute])* $test)*] tokio TOKIO () }
    };
}

/// Runs each scenario once per runtime, for behavior that a runtime implements: signals, DNS
/// lookups, timers and socket readiness. The tests on async-std run only with `--include-ignored`,
/// as in `.ci/run`.
///
/// A scenario is `fn name(on: &'static Runtime)`, or `fn name(on: Pair)` with the same runtime on
/// both sides.
#[macro_export]
macro_rules! on_each_runtime {
    ($($test:ident),* $(,)?) => { $crate::each_runtime! { runtime_tests [$($test)*] } };
}

/// Runs each scenario `fn name(on: Pair)` once per combination of server and agent runtime.
///
/// Only the pair of a server on tokio and an agent on async-std runs without `--include-ignored`.
/// `.ci/run` adds the reverse pair, so that each runtime is tested on each side, and
/// `.ci/full effort` adds the rest. `.ci/run released` runs the mixed pairs again with a released
/// binary on one side, so use this for behavior that must work between versions.
#[macro_export]
macro_rules! on_each_pair {
    ($($test:ident),* $(,)?) => {
        mod server_on {
            $crate::each_runtime! { pairs [$($test)*] }
        }
    };
}

/// Runs each in-process scenario `fn name<P: Platform>()` once per runtime.
#[macro_export]
macro_rules! on_each_platform {
    ($($test:ident),* $(,)?) => { $crate::each_runtime! { platform_tests [$($test)*] } };
}

/// Runs each in-process scenario `fn name<S: Platform, A: Platform>()` once per combination of
/// server and agent runtime.
#[macro_export]
macro_rules! on_each_pair_of_platforms {
    ($($test:ident),* $(,)?) => {
        // Not `server_on`, because `.ci/run` skips some pairs of that name.
        mod node_on {
            $crate::each_runtime! { pairs_of_platforms [$($test)*] }
        }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! platform_tests {
    ([$($test:ident)*] $module:ident $binary:ident ($platform:path)) => {
        mod $module {
            $(#[test]
            fn $test() {
                $crate::e2e::isolated(super::$test::<$platform>);
            })*
        }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! runtime_tests {
    ([$($(#[$attribute:meta])* $test:ident)*] $module:ident $binary:ident $platform:tt) => {
        mod $module {
            $($crate::ignore_unless_tokio! { $binary
                #[test]
                $(#[$attribute])*
                fn $test() {
                    $crate::e2e::isolated(|| super::$test((&$crate::e2e::$binary).into()));
                }
            })*
        }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! ignore_unless_tokio {
    (TOKIO $test:item) => {
        $test
    };
    ($binary:ident $test:item) => {
        #[ignore = "the same test runs on tokio"]
        $test
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! pairs {
    ($tests:tt $module:ident $binary:ident $platform:tt) => {
        mod $module {
            mod agent_on {
                $crate::each_runtime! { pair_tests ($binary $tests) }
            }
        }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! pair_tests {
    (($server:ident [$($test:ident)*]) $module:ident $agent:ident $platform:tt) => {
        mod $module {
            $($crate::ignore_unless_default_pair! { $server $agent
                #[test]
                fn $test() {
                    let (server, agent) = (&$crate::e2e::$server, &$crate::e2e::$agent);
                    let pair = $crate::e2e::Pair { server, agent };
                    $crate::e2e::isolated(|| super::super::super::super::$test(pair));
                }
            })*
        }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! ignore_unless_default_pair {
    (TOKIO ASYNC_STD $test:item) => {
        $test
    };
    ($server:ident $agent:ident $test:item) => {
        #[ignore = "the default pair tests both runtimes"]
        $test
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! pairs_of_platforms {
    ($tests:tt $module:ident $binary:ident $platform:tt) => {
        mod $module {
            mod agent_on {
                $crate::each_runtime! { platform_pair_tests ($platform $tests) }
            }
        }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! platform_pair_tests {
    ((($server:path) [$($test:ident)*]) $module:ident $binary:ident ($agent:path)) => {
        mod $module {
            $(#[test]
            fn $test() {
                $crate::e2e::isolated(super::super::super::super::$test::<$server, $agent>);
            })*
        }
    };
}
