"""Checks the API comparison on small crates. Also detects changes in rustdoc's JSON format."""

import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from check import RUSTDOC_FLAGS
from crates import Crates
from surface import Surface

# The source of a module before and after a change.
Case = tuple[str, str]

BREAKING = [
    (
        "pub struct S; pub fn f(_: S) {}",
        "pub struct S; mod private { pub struct S; } pub fn f(_: private::S) {}",
    ),
    ("pub fn f() {}", "fn f() {}"),
    ("pub fn f(_: u8) {}", "pub fn f(_: u16) {}"),
    ("pub fn f<T>(_: T) {}", "pub fn f<T: Send>(_: T) {}"),
    ("pub const fn f() {}", "pub fn f() {}"),
    ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }"),
    ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }"),
    ("pub struct S { pub a: u8 }", "pub struct S { pub a: Option<u8> }"),
    ("pub struct S(pub u8);", "#[non_exhaustive] pub struct S(pub u8);"),
    ("pub enum E { A }", "pub enum E { A, B }"),
    ("pub enum E { A }", "#[non_exhaustive] pub enum E { A }"),
    ("pub enum E { A }", "pub enum E { A, #[doc(hidden)] B }"),
    ("pub enum E { A { x: u8 } }", "pub enum E { A { x: u8, y: u8 } }"),
    ("#[non_exhaustive] pub enum E { A, B }", "#[non_exhaustive] pub enum E { A }"),
    ("pub struct S(u8);", "pub struct S(std::cell::Cell<u8>);"),
    ("#[derive(Clone)] pub struct S;", "pub struct S;"),
    ("pub struct S; impl S { pub fn f() {} }", "pub struct S;"),
    ("pub struct S(pub u8);", "pub struct N(pub u8); pub type S = N;"),
    ("pub struct S(u8);", "pub struct S<'a>(&'a u8);"),
    ("pub fn f<T>() {}", "pub fn f() {}"),
    ("pub fn f<T: ?Sized>(_: &T) {}", "pub fn f<T>(_: &T) {}"),
    ("pub fn f(_: std::io::Error) {}", "pub fn f(_: std::fmt::Error) {}"),
    ("pub async fn f() {}", "pub fn f() {}"),
    ("pub struct S; impl S { pub fn f(&self) {} }", "pub struct S; impl S { pub fn f(_: &S) {} }"),
    (
        "pub struct S<T>(T); impl<T> S<T> { pub fn f() {} }",
        "pub struct S<T>(T); impl<T: Send> S<T> { pub fn f() {} }",
    ),
    (
        "pub trait R {} pub struct S<T>(T); impl<T> R for S<T> {}",
        "pub trait R {} pub struct S<T>(T); impl<T: Send> R for S<T> {}",
    ),
    ("pub trait T { fn f<A: Send>(_: A); }", "pub trait T { fn f<A>(_: A); }"),
    ("pub trait T {}", "pub trait T { fn f(&self); }"),
    ("pub trait T {}", "pub trait T: Send {}"),
    ("pub trait T {} impl T for u8 {}", "pub trait T {}"),
    (
        "pub trait T { type A; } pub struct S; impl T for S { type A = u8; }",
        "pub trait T { type A; } pub struct S; impl T for S { type A = u16; }",
    ),
]

COMPATIBLE = [
    (
        "pub trait T {} pub mod internal { pub struct S; impl super::T for S {} }",
        "pub trait T {} pub mod internal { pub struct N; impl super::T for N {} }",
    ),
    (
        "mod private { pub struct S; } pub fn f(_: Option<private::S>) {}",
        "mod private { pub struct N; } pub fn f(_: Option<private::N>) {}",
    ),
    ("pub mod internal { pub enum E { A } }", "pub mod internal { pub enum E { B } }"),
    ("pub fn f() {}", "#[doc(hidden)] #[deprecated] pub const fn f() {} pub fn g() {}"),
    ("pub struct S { a: u8 }", "pub struct S { a: u8, pub b: u8 }"),
    ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
    ("pub trait T { fn f(&self); }", "pub trait T { fn f(&self) {} fn g(&self) {} }"),
    ("pub enum E { A } pub fn f(_: E) {}", "pub enum D { A } pub type E = D; pub fn f(_: D) {}"),
    ("pub mod b { pub struct S; }", "pub mod a { pub struct S; } pub mod b { pub use super::a::*; }"),
    ("pub struct S(pub u8);", "pub struct N(pub u8); pub use N as S;"),
    ("pub struct S<T> { pub a: T }", "pub struct N<U> { pub a: U } pub type S<T> = N<T>;"),
    ("pub fn f(_: Vec<u8>) {}", "pub type V = Vec<u8>; pub fn f(_: V) {}"),
    ("pub fn f<T: Send>(_: &T) {}", "pub fn f<U>(_: &U) where U: ?Sized {}"),
    ("pub struct S; impl S { pub fn f(_: S) {} }", "pub struct S; impl S { pub fn f(_: Self) {} }"),
    ("pub struct S;", "mod private { pub struct S; } pub use private::S;"),
    ("pub struct S;", "mod private { pub struct S; } pub use private::*;"),
    (
        "pub mod a { pub struct S; } pub use a as b;",
        "pub mod a { pub struct S; } pub mod b { pub use super::a::S; }",
    ),
    (
        "pub trait T { type A; } pub struct S; impl T for S { type A = S; }",
        """pub trait T { type A; } pub struct S;
           pub trait U {} impl U for S {} impl<X: U> T for X { type A = X; }""",
    ),
]

# Changes to items that are part of the API only if the release's hidden items are.
HIDDEN = [
    ("#[doc(hidden)] pub struct S;", ""),
    ('#[doc(alias = "g", hidden)] pub fn f() {}', ""),
    ("#[doc(hidden)] pub mod m { pub mod n { pub struct S; } }", ""),
    ("pub mod m { #![doc(hidden)] pub struct S; }", ""),
    ("mod m { pub struct S; } #[doc(hidden)] pub use m::S;", ""),
    ("mod m { pub struct S; } #[doc(hidden)] pub use m::*;", ""),
    ("mod m { #[doc(hidden)] pub struct S; } pub use m::S;", ""),
    ("mod m { #[doc(hidden)] pub struct S; } pub use m::*;", ""),
    ("pub struct S; #[doc(hidden)] pub use S as A;", "pub struct S;"),
    ("pub struct S; #[doc(hidden)] pub type A = S;", "pub struct S;"),
    ("pub struct S; impl S { #[doc(hidden)] pub fn f() {} }", "pub struct S;"),
    ("pub struct S; #[doc(hidden)] impl S { pub fn f() {} }", "pub struct S;"),
    ("pub struct S { #[doc(hidden)] pub a: u8 }", "pub struct S { b: u8 }"),
    ("pub struct S(pub u8, #[doc(hidden)] pub u8);", "pub struct S(pub u8, u16, u8);"),
    ("pub enum E { A, #[doc(hidden)] B }", "pub enum E { A, C }"),
    ("pub enum E { A { #[doc(hidden)] x: u8 } }", "pub enum E { A { y: u8 } }"),
    ("pub trait T { #[doc(hidden)] fn f<A: Send>(&self) {} }", "pub trait T {}"),
    ("pub trait T {} #[doc(hidden)] impl T for u8 {}", "pub trait T {}"),
    ("pub struct S; #[doc(hidden)] pub trait T {} impl T for S {}", "pub struct S;"),
    ("pub trait T {} #[doc(hidden)] pub struct S; impl T for S {}", "pub trait T {}"),
    (
        """pub struct S; #[doc(hidden)] pub mod m { pub struct H; }
           impl From<Vec<m::H>> for S { fn from(_: Vec<m::H>) -> S { S } }""",
        "pub struct S;",
    ),
]

# Changes that break a program that uses only the documented items.
BREAKING_NEAR_HIDDEN = [
    ("#[doc(hidden)] pub mod m { pub fn f() {} } pub use m::f;", "pub mod m { pub fn f() {} }"),
    ("#[doc(hidden)] pub mod m { pub fn f() {} } pub use m::*;", "pub mod m { pub fn f() {} }"),
    ("mod m { #[doc(hidden)] pub fn f() {} } #[doc(inline)] pub use m::f;", ""),
    ("pub fn f() {}", "#[doc(hidden)] pub fn f(_: u8) {}"),
    ("pub struct S { pub a: u8, #[doc(hidden)] pub b: u8 }", "pub struct S { pub b: u8 }"),
    ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, #[doc(hidden)] pub b: u8 }"),
    ("pub trait T {}", "pub trait T { #[doc(hidden)] fn f(&self); }"),
    ('#[doc(alias = "hidden")] pub fn f() {}', ""),
]

COMPATIBLE_NEAR_HIDDEN = [
    ("pub mod m { pub struct S; }", "#[doc(hidden)] pub mod m { pub struct S; }"),
    ("pub enum E { A, B }", "pub enum E { A, #[doc(hidden)] B }"),
    ("pub struct S { pub a: u8 }", "pub struct S { #[doc(hidden)] pub a: u8 }"),
    ("pub trait T { #[doc(hidden)] fn f(); }", "pub trait T { #[doc(hidden)] fn f(); }"),
    (
        "#[doc(hidden)] pub struct H(u8); pub fn f(_: H) {}",
        "pub struct N(u8); #[doc(hidden)] pub type H = N; pub fn f(_: N) {}",
    ),
]

# A module before an inner crate existed, and its two parts afterward.
UNSPLIT = """
    pub mod log {
        #[derive(Clone)] pub struct Line { pub level: u8, length: u8 }
        impl Line { pub fn new() -> Line { todo!() } fn clear(&self) {} }
        pub trait Sink { fn write(&self, _: Line); }
    }
    pub trait Render {} impl Render for log::Line {}
    mod private { pub trait Sealed {} } impl private::Sealed for log::Line {}
    pub fn print(_: log::Line, _: impl private::Sealed) {}
"""
INNER = """
    mod line {
        #[derive(Clone)] pub struct Line { pub level: u8, #[doc(hidden)] pub length: u8 }
        impl Line { pub fn new() -> Line { todo!() } #[doc(hidden)] pub fn clear(&self) {} }
    }
    pub mod log {
        pub use crate::line::Line;
        pub trait Sink { fn write(&self, _: Line); }
        pub fn flush() {}
        pub trait Encode {} impl Encode for Line {}
    }
"""
OUTER = """
    pub mod log { pub use pico_io::log::{Line, Sink}; }
    pub trait Render {} impl Render for log::Line {}
    mod private { pub trait Sealed {} } impl private::Sealed for log::Line {}
    pub fn print(_: log::Line, _: impl private::Sealed) {}
"""


def document(source: str, inner: str | None = None) -> Crates:
    """Documents the crate `lib`, and the inner crate that it depends on, if any."""
    with tempfile.TemporaryDirectory() as folder:

        def run(tool: str, crate: str, text: str, flags: list[str]) -> None:
            command = [tool, "-", f"--crate-name={crate}", "--crate-type=lib", "--edition=2024"]
            command += ["--cap-lints=allow", "--out-dir", folder, "-L", folder, *flags]
            environment = {**os.environ, "RUSTC_BOOTSTRAP": "1"}
            subprocess.run(command, input=text.encode(), env=environment, check=True)

        if inner is None:
            run("rustdoc", "lib", source, RUSTDOC_FLAGS)
        else:
            run("rustc", "pico_io", inner, ["--emit=metadata"])
            run("rustdoc", "pico_io", inner, RUSTDOC_FLAGS)
            run("rustdoc", "lib", source, [*RUSTDOC_FLAGS, "--extern=pico_io"])
        return Crates({it.stem: json.loads(it.read_text()) for it in Path(folder).glob("*.json")})


def breaks(cases: list[Case], with_hidden: bool) -> dict[Case, list[str]]:
    """Compares all cases in one crate, and returns the breaks of each."""
    before, after = (
        document("".join(f"pub mod case{n} {{ {source} }}\n" for n, source in enumerate(side)))
        for side in zip(*cases)
    )
    found = Surface(before, with_hidden=with_hidden).breaks(after)
    return {case: [it for it in found if f"case{n}::" in it] for n, case in enumerate(cases)}


class Comparison(unittest.TestCase):
    def test_reports_each_kind_of_break(self) -> None:
        self.assert_breaking(BREAKING + BREAKING_NEAR_HIDDEN, with_hidden=True)
        self.assert_breaking(BREAKING + BREAKING_NEAR_HIDDEN, with_hidden=False)

    def test_accepts_compatible_changes(self) -> None:
        self.assert_compatible(COMPATIBLE + COMPATIBLE_NEAR_HIDDEN, with_hidden=True)
        self.assert_compatible(COMPATIBLE + COMPATIBLE_NEAR_HIDDEN, with_hidden=False)

    def test_hidden_items_can_change_unless_the_release_promised_them(self) -> None:
        self.assert_breaking(HIDDEN, with_hidden=True)
        self.assert_compatible(HIDDEN, with_hidden=False)

    def assert_breaking(self, cases: list[Case], with_hidden: bool) -> None:
        self.assertEqual([case for case, it in breaks(cases, with_hidden).items() if not it], [])

    def assert_compatible(self, cases: list[Case], with_hidden: bool) -> None:
        self.assertEqual([it for found in breaks(cases, with_hidden).values() for it in found], [])


class InnerCrate(unittest.TestCase):
    def test_items_can_move_to_an_inner_crate(self) -> None:
        old = Surface(document(UNSPLIT), with_hidden=True)
        self.assertEqual(old.breaks(document(OUTER, INNER)), [])

    def test_reexported_items_are_compared(self) -> None:
        inner = INNER.replace("#[derive(Clone)]", "").replace("level: u8", "level: u16")
        changed = document(OUTER, inner.replace("pub fn new", "fn new").replace("&self, _", "_"))
        for old in (
            Surface(document(UNSPLIT), with_hidden=True),
            Surface(document(OUTER, INNER), with_hidden=False),
        ):
            found = "\n".join(old.breaks(changed))
            for fact in ("Clone for lib::log::Line", "Line.level", "Line::new", "Sink::write"):
                self.assertIn(fact, found)

    def test_inner_paths_and_hidden_members_can_change(self) -> None:
        inner = INNER
        for name in ("length", "clear", "flush", "Encode", "log"):
            inner = inner.replace(name, f"{name}2")
        changed = document(OUTER.replace("pico_io::log", "pico_io::log2"), inner)
        self.assertEqual(Surface(document(OUTER, INNER), with_hidden=False).breaks(changed), [])
