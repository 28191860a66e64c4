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
/// A scenario is `fn name(on: &'static Runtime)` or `fn name(on: Pair)`.
#[macro_export]
macro_rules! once {
    ($($test:ident),* $(,)?) => { $crate::runtime_tests! { [$($test)*] tokio TOKIO () } };
}

/// Runs each scenario once per runtime, for behavior that a runtime implements: signals, DNS
/// lookups, timers and socket readiness.
///
/// A scenario is `fn name(on: &'static Runtime)`, or `fn name(on: Pair)` with the same runtime on
/// both sides.
#[macro_export]
macro_rules! on_each_runtime {
    ($($test:ident),* $(,)?) => { $crate::each_runtime! { runtime_tests [$($test)*] } };
}

/// Runs each scenario `fn name(on: Pair)` once per combination of server and agent runtime.
///
/// The mixed pairs have each runtime on each side, so the other pairs run only with
/// `--include-ignored`, as in `.ci/full effort`. `.ci/run released` runs the mixed pairs again with
/// a released binary on one side, so use this for behavior that must work between versions.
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
        mod server_on {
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
    ([$($test:ident)*] $module:ident $binary:ident $platform:tt) => {
        mod $module {
            $(#[test]
            fn $test() {
                $crate::e2e::isolated(|| super::$test((&$crate::e2e::$binary).into()));
            })*
        }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! pairs {
    ($tests:tt $module:ident $binary:ident $platform:tt) => {
        mod $module {
            mod agent_on {
                macro_rules! ignore_unless_mixed {
                    ($module $test:item) => {
                        #[ignore = "the mixed pairs test both runtimes"]
                        $test
                    };
                    ($other:ident $test:item) => {
                        $test
                    };
                }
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
            $(ignore_unless_mixed! { $module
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
