"""Finds the public structs and enums of a workspace by reading its source, and follows re-exports to them."""

import re
import tomllib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from syntax import Token, inside, items, parse, split_at_commas, text


@dataclass(eq=False)
class Type:
    crate: str
    file: Path
    # Whether another crate may construct it or match it exhaustively.
    closed: bool
    members: list[str]


@dataclass
class Import:
    path: list[str]
    # `*` for a glob.
    name: str
    public: bool


@dataclass(eq=False)
class Module:
    crate: str
    parent: "Module | None"
    declared: dict[str, "Binding"] = field(default_factory=dict)
    imports: list[Import] = field(default_factory=list)
    # What is declared or imported.
    scope: dict[str, "Binding"] = field(default_factory=dict)


@dataclass
class Binding:
    target: Module | Type
    public: bool


def strip_prefix(tokens: list[Token]) -> tuple[list[str], bool, list[Token]]:
    """The attributes of a declaration, whether it is `pub`, and the rest."""
    attributes = []
    while tokens[:1] == ["#"]:
        inner = tokens[1] == "!"
        if not inner:
            attributes.append(text(inside(tokens[1], "[") or []))
        tokens = tokens[2 + inner :]
    if tokens[:1] != ["pub"]:
        return attributes, False, tokens
    restricted = (inside(tokens[1], "(") or [""])[0] in ("crate", "super", "self", "in")
    return attributes, not restricted, tokens[1 + restricted :]


def declarations(parts: Iterable[list[Token]]) -> Iterator[tuple[list[str], bool, list[Token]]]:
    for part in parts:
        attributes, public, rest = strip_prefix(part)
        if rest and "cfg(test)" not in attributes:
            yield attributes, public, rest


def type_text(tokens: list[Token]) -> str:
    """A type without module paths, which change when either type moves."""
    return re.sub(r"\w+::", "", text(tokens))


def fields(body: Token) -> list[tuple[bool, str]]:
    """Each field in braces or parentheses, and whether it is `pub`."""
    named = inside(body, "{")
    found = []
    for at, (_, public, rest) in enumerate(declarations(split_at_commas(named or inside(body, "(") or []))):
        found.append((public, f"{rest[0]}: {type_text(rest[2:])}" if named else f"{at}: {type_text(rest)}"))
    return found


def struct_body(tokens: list[Token]) -> Token:
    """The fields among the tokens after a struct's name."""
    if tokens and inside(tokens[-1], "{") is not None:
        return tokens[-1]
    tokens = tokens[: tokens.index("where")] if "where" in tokens else tokens
    return tokens[-1] if tokens else ""


def variants(body: Token) -> Iterator[str]:
    for attributes, _, rest in declarations(split_at_commas(inside(body, "{") or [])):
        own = sorted(member for _, member in fields(rest[1])) if len(rest) > 1 else []
        own = [".."] if "non_exhaustive" in attributes else own
        yield f"{rest[0]}({', '.join(own)})" if own else str(rest[0])


def imports(tokens: list[Token], prefix: list[str], public: bool) -> Iterator[Import]:
    words = [token for token in tokens if isinstance(token, str) and token != "::"]
    if (group := inside(tokens[-1], "{")) is not None:
        for part in split_at_commas(group):
            yield from imports(part, prefix + words, public)
    elif words[-1] == "*":
        yield Import(prefix + words[:-1], "*", public)
    else:
        renamed = "as" in words
        path = prefix + (words[:-2] if renamed else words)
        path = path[:-1] if path[-1] == "self" else path
        yield Import(path, words[-1] if renamed else path[-1], public)


class Workspace:
    """The library crates whose names start with `coffer-`, except those below `tests`."""

    def __init__(self, root: Path) -> None:
        self.crates: dict[str, Module] = {}
        self.modules: list[Module] = []
        for member in tomllib.loads((root / "Cargo.toml").read_text())["workspace"]["members"]:
            name = tomllib.loads((root / member / "Cargo.toml").read_text())["package"]["name"].replace("-", "_")
            library = root / member / "src/lib.rs"
            if name.startswith("coffer_") and library.exists() and Path(member).parts[0] != "tests":
                crate = self.crates[name] = self.new_module(name, None)
                self.read_rust(crate, parse(library.read_text()), library, library.parent)
        # An import may depend on any other, so repeat until nothing changes.
        while sum(self.update_scope(module) for module in self.modules):
            pass

    def new_module(self, crate: str, parent: Module | None) -> Module:
        self.modules.append(Module(crate, parent))
        return self.modules[-1]

    def read_rust(self, module: Module, tokens: list[Token], file: Path, folder: Path) -> None:
        """Read a module whose submodules are in `folder`."""
        for attributes, public, rest in declarations(items(tokens)):
            exhaustive = "non_exhaustive" not in attributes
            match rest:
                case ["struct", str(name), *after]:
                    own = fields(struct_body(after))
                    closed = exhaustive and all(visible for visible, _ in own)
                    members = [member for _, member in own]
                    module.declared[name] = Binding(Type(module.crate, file, closed, members), public)
                case ["enum", str(name), *_, body]:
                    module.declared[name] = Binding(Type(module.crate, file, exhaustive, list(variants(body))), public)
                case ["use", *tree]:
                    module.imports.extend(imports(tree, [], public))
                case ["type", str(name), *after] if path := re.search(r"= ([\w:]+)[^=]*$", text(after)):
                    module.imports.append(Import(path[1].split("::"), name, public))
                case ["mod", str(name), *body]:
                    child = self.new_module(module.crate, module)
                    module.declared[name] = Binding(child, public)
                    if body:
                        self.read_rust(child, inside(body[0], "{") or [], file, folder / name)
                    else:
                        self.read_module_file(child, name, attributes, file, folder)
                case ["tonic", "::", "include_proto", *_]:
                    self.read_generated(module, file.parent.parent)

    def read_module_file(self, module: Module, name: str, attributes: list[str], parent: Path, folder: Path) -> None:
        file = folder / f"{name}.rs" if (folder / f"{name}.rs").exists() else folder / name / "mod.rs"
        folder = folder / name
        for attribute in attributes:
            if attribute.startswith("path ="):
                file = parent.parent / attribute.split('"')[1]
                folder = file.parent
        self.read_rust(module, parse(file.read_text()), file, folder)

    def read_generated(self, module: Module, crate: Path) -> None:
        listed = re.search(r"const OPEN\b[^=]*=([^;]*);", (crate / "build.rs").read_text())
        open_types = re.findall(r'"([\w.]+)"', listed[1]) if listed else []
        for file in sorted(crate.glob("proto/*.proto")):
            self.read_protobuf(module, parse(file.read_text()), file, "", open_types)

    def read_protobuf(self, module: Module, tokens: list[Token], file: Path, outer: str, open_types: list[str]) -> None:
        """Declare what prost generates: a type for each message, enum and oneof, and a module for nested ones."""
        for item in items(tokens):
            match item:
                case ["message" | "enum" | "oneof", str(name), body]:
                    contents = inside(body, "{") or []
                    members = [
                        text(member[:2] if member[0] == "oneof" else member)
                        for member in items(contents)
                        if member[0] not in ("message", "enum", "option", "reserved")
                    ]
                    path = f"{outer}.{name}"
                    closed = not any(path.endswith(f".{suffix}") for suffix in open_types)
                    camel = "".join(word[:1].upper() + word[1:] for word in name.split("_"))
                    module.declared[camel] = Binding(Type(module.crate, file, closed, members), True)
                    nested = self.new_module(module.crate, module)
                    self.read_protobuf(nested, contents, file, path, open_types)
                    if nested.declared:
                        module.declared[re.sub(r"(?<=.)([A-Z])", r"_\1", name).lower()] = Binding(nested, True)

    def update_scope(self, module: Module) -> bool:
        globbed: dict[str, Binding] = {}
        named: dict[str, Binding] = {}
        for entry in module.imports:
            target = self.resolve(module, entry.path)
            if entry.name == "*" and isinstance(target, Module):
                for name, binding in target.scope.items():
                    visible = binding.public or target.crate == module.crate
                    if visible and not (name in globbed and globbed[name].public):
                        globbed[name] = Binding(binding.target, entry.public and binding.public)
            elif target and entry.name not in ("*", "_"):
                named[entry.name] = Binding(target, entry.public)
        before, module.scope = module.scope, globbed | named | module.declared
        return module.scope != before

    def resolve(self, module: Module, path: list[str]) -> Module | Type | None:
        found: Module | Type | None = module
        for at, name in enumerate(path):
            if not isinstance(found, Module):
                return None
            keywords = {"crate": self.crates[found.crate], "self": found, "super": found.parent}
            if name in keywords:
                found = keywords[name]
            elif name in found.scope:
                found = found.scope[name].target
            else:
                found = None if at else self.crates.get(name)
        return found

    def public_types(self) -> dict[str, Type]:
        """Every path by which another crate can name a type."""
        found = {}

        def visit(module: Module, path: str, visiting: list[Module]) -> None:
            for name, binding in module.scope.items():
                if binding.public and isinstance(binding.target, Type):
                    found[f"{path}::{name}"] = binding.target
                elif binding.public and isinstance(binding.target, Module) and binding.target not in visiting:
                    visit(binding.target, f"{path}::{name}", [*visiting, binding.target])

        for name, crate in self.crates.items():
            visit(crate, name, [crate])
        return found
