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
    ("#[doc(hidden)] pub struct S;", ""),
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
        "pub trait T { type A; } pub struct S; impl T for S { type A = S; }",
        """pub trait T { type A; } pub struct S;
           pub trait U {} impl U for S {} impl<X: U> T for X { type A = X; }""",
    ),
]


def document(source: str) -> Crates:
    with tempfile.TemporaryDirectory() as folder:
        command = ["rustdoc", "-", "--crate-name=lib", "--edition=2024", "--out-dir", folder]
        environment = {**os.environ, "RUSTC_BOOTSTRAP": "1"}
        subprocess.run([*command, *RUSTDOC_FLAGS], input=source.encode(), env=environment, check=True)
        return Crates({"lib": json.loads(Path(folder, "lib.json").read_text())})


def breaks(cases: list[Case]) -> dict[Case, list[str]]:
    """Compares all cases in one crate, and returns the breaks of each."""
    before, after = (
        document("".join(f"pub mod case{n} {{ {source} }}\n" for n, source in enumerate(side)))
        for side in zip(*cases)
    )
    old = Surface(before)
    found = old.breaks(Surface(after, old.paths))
    return {case: [it for it in found if f"case{n}::" in it] for n, case in enumerate(cases)}


class Comparison(unittest.TestCase):
    def test_reports_each_kind_of_break(self) -> None:
        self.assertEqual([case for case, found in breaks(BREAKING).items() if not found], [])

    def test_accepts_compatible_changes(self) -> None:
        self.assertEqual([it for found in breaks(COMPATIBLE).values() for it in found], [])
