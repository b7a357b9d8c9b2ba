"""Tests of the check for closed types, on small workspaces."""

import runpy
import tempfile
import unittest
from pathlib import Path

from crates import Workspace

RUN = runpy.run_path(str(Path(__file__).with_name("run")))
GENERATED = 'pub mod v1 { tonic::include_proto!("coffer.v1"); }'


def write(root, files):
    """`files` is the text of crate a's lib.rs, or a dictionary of paths and texts."""
    files = {"a/src/lib.rs": files} if isinstance(files, str) else files
    defaults = {"Cargo.toml": 'workspace.members = ["a", "b"]'}
    for crate in "ab":
        defaults |= {f"{crate}/Cargo.toml": f'package.name = "coffer-{crate}"', f"{crate}/src/lib.rs": ""}
    for name, text in (defaults | files).items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


def protobuf(text, open_types=""):
    build = f"const OPEN: [&str; 1] = [{open_types}];"
    return {"a/src/lib.rs": GENERATED, "a/build.rs": build, "a/proto/a.proto": f'syntax = "proto3"; {text}'}


class ClosedTypes(unittest.TestCase):
    def expect(self, before, after, *wanted):
        with self.subTest(before=before, after=after), tempfile.TemporaryDirectory() as folder:
            released = RUN["closed_types"](Workspace(write(Path(folder, "before"), before)).public_types())
            faults = RUN["check"](released, write(Path(folder, "after"), after))
            self.assertEqual(len(faults), len(wanted), faults)
            for fault, part in zip(faults, wanted, strict=True):
                self.assertIn(part, fault)

    def test_a_closed_struct_keeps_its_fields(self):
        before = "pub struct S { pub a: Map<u8, u8> }"
        self.expect(before, "pub struct S { pub a: Map<u8, u8>, pub b: u8 }", "gained `b: u8`")
        self.expect(before, "pub struct S {}", "lost `a: Map<u8, u8>`")
        self.expect(before, "pub struct S { pub a: Map<u8, u16> }", "lost", "gained")
        self.expect(before, "pub struct S { pub(crate) a: Map<u8, u8> }", "was closed")
        self.expect(before, f"#[non_exhaustive] {before}", "was closed")
        self.expect(before, "", "coffer_a::S is gone")
        self.expect("pub struct S;", "pub struct S(pub (u8, u8));", "gained `0: (u8, u8)`")
        self.expect("pub struct S<T>(pub T) where T: Fn(u8);", "pub struct S<T>(pub T, pub T);", "gained `1: T`")

    def test_a_closed_enum_keeps_its_variants(self):
        before = "pub enum E { A = 1 << 2, B { x: u8 } }"
        self.expect(before, "pub enum E { A = 1 << 2, B { x: u8 }, C }", "gained `C`")
        self.expect(before, "pub enum E { B { x: u8 } }", "lost `A`")
        self.expect(before, "pub enum E { A = 1 << 2, B { x: u8, y: u8 } }", "lost `B(x: u8)`", "gained")
        self.expect("pub enum E { #[non_exhaustive] A { x: u8 } }", "pub enum E { #[non_exhaustive] A { x: u8, y: u8 } }")

    def test_layout_comments_attributes_and_paths_do_not_count(self):
        after = """
            const TEXT: [&str; 2] = [r#"" pub struct Quoted; {"#, "\\" }"];
            fn f<'a>(_: &'a u8) -> [char; 2] { ['{', '\\''] }
            /// pub struct Documented;
            pub struct S {
                #[serde(default)] pub b: u8, // }
                pub a: std::vec::Vec<
                    u8,
                >,
            }"""
        self.expect("pub struct S { pub a: Vec<u8>, pub b: u8 }", after)

    def test_a_new_public_type_is_open(self):
        for closed in ("pub struct S;", "pub struct S(pub u8);", "pub enum S { A }", "mod m { pub struct S; } pub use m::*;"):
            self.expect("", closed, "coffer_a::S (a/src/lib.rs) is new and closed")
        for allowed in (
            "#[derive(Debug)] #[non_exhaustive] pub enum E { A }",
            "pub struct S { pub a: u8, b: u8 }",
            "pub(crate) struct S;",
            "mod m { pub struct S; } use m::S;",
            "#[cfg(test)] pub mod tests;",
        ):
            self.expect("", allowed)

    def test_a_type_may_move_behind_a_re_export(self):
        before = "pub mod old { pub struct S { pub a: u8 } }"
        moved = {
            "a/src/lib.rs": "mod compat; pub mod new; pub use compat::*;",
            "a/src/compat.rs": "pub mod old { pub use crate::new::{self, inner::{S}}; }",
            "a/src/new/mod.rs": "pub mod inner;",
            "a/src/new/inner.rs": "pub struct S { pub a: u8 }",
        }
        self.expect(before, moved)
        self.expect(before, moved | {"a/src/new/inner.rs": "pub struct S {}"}, "coffer_a::old::S is closed, and lost")
        self.expect(before, moved | {"a/src/compat.rs": ""}, "is gone", "is new")
        self.expect(before, {"a/src/lib.rs": "pub use coffer_b::old;", "b/src/lib.rs": before})

    def test_a_type_may_be_renamed_behind_an_alias(self):
        before = "pub struct Old; pub struct User(pub Old);"
        for alias in ("pub use self::New as Old;", "pub type Old = crate::New;"):
            self.expect(before, f"pub struct New; pub struct User(pub New); {alias}")

    def test_types_of_one_name_are_told_apart(self):
        before = "pub mod m { pub struct S; }"
        self.expect(before, before + " pub mod n { pub struct S; }", "coffer_a::n::S")

    def test_generated_types_count(self):
        source = "message M { map<string, uint64> a = 1; oneof kind { bool b = 2; } } enum E { A = 0; }"
        before = protobuf(source)
        self.expect(before, before)
        self.expect(before, protobuf(source.replace("= 1;", "= 1; bool c = 3;")), "v1::M is closed, and gained")
        self.expect(before, protobuf(source.replace("= 2;", "= 2; bool c = 3;")), "v1::m::Kind is closed, and gained")
        self.expect(before, protobuf(source.replace("= 0;", "= 0; B = 1;")), "v1::E is closed, and gained")
        added = source + " message NewOne { oneof kind { bool b = 1; } }"
        self.expect(before, protobuf(added), "v1::NewOne (a/proto/a.proto) is new and closed; list it", "new_one::Kind")
        self.expect(before, protobuf(added, '"NewOne"'), "new_one::Kind")
        self.expect(before, protobuf(added, '"NewOne", "NewOne.kind"'))


if __name__ == "__main__":
    unittest.main()
