"""Reads a Coffer repository without Coffer.

This program knows only what repo/FORMAT.md says. It is there for rescue, when there is no cluster to restore into, and
as a check that the page is true and enough.

    read_repository.py LOCATION                              list the snapshots
    read_repository.py LOCATION LABEL [TIMESTAMP]            verify everything that a snapshot consists of
    read_repository.py LOCATION LABEL [TIMESTAMP] --to DIR   ... and write its tables to DIR/<table>.parquet

LOCATION is the folder `__coffer_repository_<name>`, or a copy with the same name.
An error names the object; the program goes on
with all that does not depend on it and ends with exit code 1. What could be read of such a table stays in
DIR/<table>.parquet.incomplete. The memory it takes is that of one tablet.

An encrypted repository needs its passphrase: in a file named by --key-file, or in the variable COFFER_PASSPHRASE.

Needs: pip install blake3 pyarrow; for snapshots of version 6 also zstandard; for an encrypted repository also argon2-cffi and cryptography
"""
import argparse
import base64
import hmac
import io
import json
import os
import re
import struct
import sys
from contextlib import contextmanager, nullcontext, suppress
from datetime import date, datetime, timezone
from decimal import ROUND_HALF_UP, Decimal, getcontext
from functools import reduce
from pathlib import Path
from types import SimpleNamespace

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from blake3 import blake3


class Problem(Exception):
    """Something is damaged, missing, or newer than the page."""


def expect(condition, otherwise):
    if not condition:
        raise Problem(otherwise)


@contextmanager
def reading(what):
    """Whatever goes wrong inside is a problem of `what`."""
    try:
        yield
    except Problem as problem:
        raise Problem(f"{what}: {problem}") from problem
    except OSError as error:
        raise Problem(f"{what}: {error.strerror or error}") from error
    except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError, struct.error,
            pa.ArrowException) as error:
        raise Problem(f"{what}: not as the format says ({type(error).__name__}: {error})") from error


@contextmanager
def going_on(problems):
    """A problem inside is told and noted, and the program goes on behind the block."""
    try:
        yield
    except Problem as problem:
        print(f"error: {problem}", file=sys.stderr)
        problems.append(problem)


# --- Encryption (section 12) ------------------------------------------------------------------------------------------

STORED_CHUNK, PLAIN_CHUNK = 65536, 65488
# The folder and the master key of the repository, once an encrypted one is open.
unlocked = None


def hkdf(master, salt, info):
    """32 bytes of HKDF-SHA256."""
    from cryptography.hazmat.primitives.hashes import SHA256
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF
    return HKDF(SHA256(), 32, salt, info).derive(master)


def decrypt(key, index, data, associated):
    """None if authentication fails."""
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM
    try:
        return AESGCM(key).decrypt(struct.pack("<QI", index, 0), data, associated)
    except InvalidTag:
        return None


def unwrap(path, passphrase):
    """The master key in a key object, or None if the passphrase is wrong."""
    from argon2.low_level import Type, hash_secret_raw
    expect(path.stat().st_size <= 4096, "is too large")
    data = path.read_bytes()
    expect(blake3(data).hexdigest() == path.name[-64:], "damaged, the BLAKE3 is not that of the name")
    key = json.loads(data)
    check_version(key["format"], 2)
    expect(key["kdf"] == "argon2id", f"key derivation {key['kdf']!r} is not known")
    memory, passes, lanes = (key["cost"][name] for name in ("memory_kib", "passes", "lanes"))
    expect(1 <= passes <= 16 and 1 <= lanes <= 16 and 8 * lanes <= memory <= 262144, "its cost is out of bounds")
    salt = bytes.fromhex(key["salt"])
    expect(len(salt) == 16, "its salt does not have 16 bytes")
    wrapping_key = hash_secret_raw(passphrase, salt, passes, memory, lanes, 32, Type.ID)
    master = decrypt(wrapping_key, 0, bytes.fromhex(key["wrapped"]), b"")
    if master:
        values = [key["format"], key["key_id"], key["kdf"], memory, passes, lanes, key["salt"], key["wrapped"]]
        signed = "".join(f"{value}\n" for value in values).encode()
        expect(hmac.digest(hkdf(master, b"", b"coffer key object"), signed, "sha256").hex() == key["mac"], "wrong `mac`")
    return master


def key_file_passphrases(content):
    """The decoded text of a file with a byte order mark, then the content as it is."""
    forms = [content]
    for mark, encoding in [(b"\xef\xbb\xbf", "utf-8"), (b"\xff\xfe", "utf-16-le"), (b"\xfe\xff", "utf-16-be")]:
        if content.startswith(mark):
            with suppress(UnicodeDecodeError):
                forms.insert(0, content[len(mark):].decode(encoding).encode())
    return [re.sub(rb"\r?\n\Z", b"", form) for form in forms]


def unlock(root, key_id, passphrases, problems):
    global unlocked
    expect(any(passphrases), "missing encryption key: give --key-file or set COFFER_PASSPHRASE")
    tried = 0
    now_ms = datetime.now(timezone.utc).timestamp() * 1000
    names = ((re.fullmatch(r"replaced\.([0-9]{1,20})\.[0-9a-f]{64}", path.name), path) for path in root.glob("keys/*"))
    replaced = sorted(path for name, path in names if name and int(name[1]) > now_ms)
    for path in sorted(root.glob("keys/" + "[0-9a-f]" * 64))[:16] + replaced[:32]:
        with going_on(problems), reading(f"keys/{path.name}"):
            master = next(filter(None, (unwrap(path, passphrase) for passphrase in passphrases)), None)
            tried += 1
            if master and hkdf(master, b"", b"coffer key id")[:16].hex() == key_id:
                unlocked = root, master
                return
    raise Problem("wrong encryption key" if tried else "there is no intact key object")


class Decrypted(io.RawIOBase):
    """The plaintext of an encrypted object as a seekable file. Only the chunks that are read must be intact."""

    def __init__(self, path):
        self.file, self.at, self.salt, self.key = path.open("rb"), 0, None, None
        self.info = b"coffer object " + path.relative_to(unlocked[0]).as_posix().encode()

    def close(self):
        if hasattr(self, "file"):
            self.file.close()
        super().close()

    def seek(self, offset, whence=0):
        if whence == 2:
            full, rest = divmod(self.file.seek(0, 2), STORED_CHUNK)
            expect(rest >= 48, "damaged, no encrypted object has its size")
            offset += full * PLAIN_CHUNK + rest - 48
        self.at = offset
        return offset

    def chunk(self, index, to_the_end):
        self.file.seek(index * STORED_CHUNK)
        header = self.file.read(32)
        expect(len(header) == 32, f"damaged, truncated at chunk {index}")
        magic, length, salt = struct.unpack("<4sI24s", header)
        expect(magic == b"CFRE" and length <= PLAIN_CHUNK and self.salt in (None, salt), f"damaged at chunk {index}")
        self.salt, self.key = salt, self.key or hkdf(unlocked[1], salt, self.info)
        plain = decrypt(self.key, index, self.file.read(length + 16), header)
        expect(plain is not None, f"damaged, chunk {index} fails authentication")
        expect(length == PLAIN_CHUNK or not to_the_end or not self.file.read(1), "damaged, bytes follow the last chunk")
        return plain

    def read(self, size=-1):
        data, is_last = bytearray(), False
        while len(data) != size and not is_last:
            index, skip = divmod(self.at, PLAIN_CHUNK)
            plain = self.chunk(index, size < 0)
            piece = plain[skip:] if size < 0 else plain[skip:skip + size - len(data)]
            data += piece
            self.at, is_last = self.at + len(piece), len(plain) < PLAIN_CHUNK
        return bytes(data)


def open_object(path):
    return Decrypted(path) if unlocked else path.open("rb")


# --- Repository, info, meta (sections 1 to 4 of the page) -------------------------------------------------------------

INFO = re.compile(r"__info_(\d{4}(?:-\d\d){5})\.[0-9a-f]{64}")


def check_version(version, newest):
    expect(version in range(1, newest + 1), f"has format version {version}, this program knows up to {newest}")


def read_object(path, size=None):
    """The content of an object whose name ends with its BLAKE3."""
    with open_object(path) as stream:
        data = stream.read()
    expect(size in (None, len(data)), f"has {len(data)} bytes instead of {size}")
    expect(blake3(data).hexdigest() == path.name[-64:], "damaged, the BLAKE3 is not that of the name")
    return data


def open_repository(root, passphrases, problems):
    with reading(root / "__repo_info"):
        repository = json.loads((root / "__repo_info").read_bytes())
        check_version(repository["format"], 2)
        values = [repository[key] for key in ("format", "id", "name", "created_ms", "pack_target_bytes", "encryption")]
        check = blake3("".join(f"{value}\n" for value in values).encode()).hexdigest()
        expect(check == repository["check"], "damaged, `check` is not the BLAKE3 of the values")
        cipher, _, key_id = repository["encryption"].partition(":")
        expect((repository["format"], cipher) in [(1, "none"), (2, "aes-256-gcm")], f"encryption {cipher!r} is not known")
        expect(root.name == f"__coffer_repository_{repository['name']}", f"is of repository {repository['name']}")
    if cipher == "none":
        expect(not passphrases, "the repository is not encrypted, but a passphrase was given")
    else:
        unlock(root, key_id, passphrases, problems)
    return repository


def read_info(path):
    with reading(path.name):
        info = json.loads(read_object(path))
        check_version(info["format"], 6)
        if "tables_zstd" in info:
            info["tables"] = json.loads(apply_delta(b"", base64.b64decode(info["tables_zstd"])))
        time = datetime.fromtimestamp(info["backup_time_ms"] // 1000, timezone.utc)
        expect(f"__ss_{info['label']}" == path.parent.name, "is that of another label")
        expect(INFO.fullmatch(path.name)[1] == info["timestamp"] == f"{time:%Y-%m-%d-%H-%M-%S}", "is of another time")
    return info


def read_meta(folder, name, size):
    with reading(name):
        meta = json.loads(read_object(folder / name, size))
        check_version(meta["format"], 6)
    return meta


# --- Manifest (section 5) ---------------------------------------------------------------------------------------------

# The fields of the protobuf messages in the order of their numbers, which start at 1. A star is for `repeated`.
MESSAGES = {
    "Record": "head:Head tablet:Tablet end:End pack_prefix:string",
    "Head": "label:string timestamp:string part:int",
    "Tablet": "tablet_id:int table_id:int partition_id:int version:int rows:int rowsets:Rowset* deletes:Delete*",
    "Delete": "version:int predicate:string",
    "Rowset": "start_version:int end_version:int rows:int files:File*",
    "File": "name:string blake3:bytes pack:bytes offset:int length:int rows:int",
    "End": "tablets:int files:int bytes:int rows:int",
    "Layered": "head:Head pack_prefix:string layers:Layer* inline:bytes blake3:bytes",
    "Layer": "blake3:bytes pack:bytes offset:int length:int",
}
LAYERED, CATALOG_PART = b"CFRMANI\n\3\0\0\0\0\0\0\0", 4294967294


def read_varint(data, at):
    value = shift = 0
    while data[at] > 127:
        value |= (data[at] & 127) << shift
        at, shift = at + 1, shift + 7
    return value | data[at] << shift, at + 1


def decode(message, data):
    """A protobuf message, as an object with its fields. Fields that the page does not know are passed over."""
    fields = [field.split(":") for field in MESSAGES[message].split()]
    absent = {"int": 0, "string": "", "bytes": b""}
    result = SimpleNamespace(**{name: [] if kind[-1] == "*" else absent.get(kind) for name, kind in fields})
    at = 0
    while at < len(data):
        tag, at = read_varint(data, at)
        value, end = read_varint(data, at) if tag % 8 in (0, 2) else (None, at + {1: 8, 5: 4}[tag % 8])
        if tag % 8 == 2:  # That was the length of the value.
            value, end = data[end:end + value], end + value
        expect(end <= len(data), f"has a {message} that is cut off")
        at = end
        if tag // 8 <= len(fields):
            name, kind = fields[tag // 8 - 1]
            if kind == "string":
                value = value.decode()
            elif kind.rstrip("*") in MESSAGES:
                value = decode(kind.rstrip("*"), value)
            setattr(result, name, getattr(result, name) + [value] if kind[-1] == "*" else value)
    return result


def check_head(data, magic):
    found, version, zero = struct.unpack_from("<8sII", data)
    expect(found == magic and zero == 0, "does not start as the format says")
    check_version(version, 1)


def files_of(tablets):
    return [file for tablet in tablets for rowset in tablet.rowsets for file in rowset.files]


def sums(tablets):
    files = files_of(tablets)
    return {"tablets": len(tablets), "files": len(files), "bytes": sum(file.length for file in files),
            "rows": sum(file.rows for file in files)}


def apply_delta(earlier: bytes, frame: bytes) -> bytes:
    import zstandard

    dictionary = zstandard.ZstdCompressionDict(earlier, zstandard.DICT_TYPE_RAWCONTENT) if earlier else None
    try:
        return zstandard.ZstdDecompressor(dictionary, max_window_size=1 << 30).decompress(frame)
    except zstandard.ZstdError as error:
        raise Problem(f"invalid compressed data: {error}") from error


def read_layer(root: Path, layer: SimpleNamespace, packs: dict, problems: list) -> bytes:
    """Checks both copies, adds them to `packs`, and returns an intact one."""
    intact = []
    for folder in b"\xfe", b"\xff":
        copy = SimpleNamespace(**{**vars(layer), "pack": layer.pack[:8] + folder + layer.pack[9:]})
        packs.setdefault(copy.pack.hex(), []).append(copy)
        with going_on(problems):
            intact.append(read_blob(root, copy))
    expect(intact, "a layer and its mirror are lost")
    return intact[0]


def read_records(message: str, data: bytes) -> list:
    records, at = [], 0
    while at < len(data):
        start, at = at + 4, at + 4 + int.from_bytes(data[at:at + 4], "little")
        records.append(decode(message, data[start:at]))
    return records


def read_manifest(folder, info, entry, packs, problems):
    """The tablets of one part, and the tables if it is the catalog part."""
    name, tablets, tables = entry["name"], [], []
    with reading(name):
        data = read_object(folder / name, entry["bytes"])
        if data.startswith(LAYERED):
            first = decode("Layered", data[16:])
            frames = [read_layer(folder.parent, layer, packs, problems) for layer in first.layers]
            content = reduce(apply_delta, filter(None, [*frames, first.inline]), b"")
            expect(blake3(content).digest() == first.blake3, "the content of its layers does not match its BLAKE3")
            if first.head.part == CATALOG_PART:
                tables = json.loads(content)["tables"]
            else:
                tablets = read_records("Tablet", content)
        else:
            check_head(data, b"CFRMANI\n")
            first, *records, last = read_records("Record", data[16:])
            tablets = [record.tablet for record in records]
            expect(vars(last.end) == sums(tablets), "its sums are wrong")
        head = first.head
        expect((head.label, head.timestamp) == (info["label"], info["timestamp"]), "its head is of another snapshot")
        expect(str(head.part) == name.split(".")[1], "its head is of another part")
        expect(first.pack_prefix in ("", info["pack_prefix"]), "was written by another job")
        expect(len(tablets) == entry["tablets"], "its sums are wrong")
    return tablets, tables


# --- Packs (section 6) ------------------------------------------------------------------------------------------------

def open_pack(root, pack):
    return open_object(root / "packs" / pack[:16] / pack[16:18] / pack)


def read_blob(root, file):
    pack = file.pack.hex()
    with reading(f"{file.length} bytes at {file.offset} of pack {pack}"), open_pack(root, pack) as stream:
        stream.seek(file.offset)
        data = stream.read(file.length)
        expect(blake3(data).digest() == file.blake3, "damaged, the BLAKE3 is not that of the manifest")
    return data


def check_pack(root, pack, files):
    """Head, trailer and end must fit each other, and the files that the manifests say are in the pack."""
    with reading(f"pack {pack}"), open_pack(root, pack) as stream:
        head = stream.read(16)
        check_head(head, b"CFRPACK\n")
        trailer_end = stream.seek(-64, 2)
        end = stream.read()
        start, count, check = struct.unpack_from("<QQ32s", end)
        expect(end[48:] == head[8:] + b"\nCFRPEND", "does not end as the format says")
        expect(start + 48 * count == trailer_end, "damaged, there is no trailer where its end says")
        stream.seek(start)
        trailer = stream.read(48 * count)
        expect(blake3(head + trailer + end[:16]).digest() == check, "damaged, the BLAKE3 of the trailer is another")
        lost = {(file.blake3, file.offset, file.length) for file in files} - set(struct.iter_unpack("<32sQQ", trailer))
        expect(not lost, f"its trailer lacks {len(lost)} files of the manifests")


# --- From files to rows (section 7) -----------------------------------------------------------------------------------

TIMES, TEXT = pa.timestamp("us"), pa.large_string()
TYPES = {"boolean": pa.bool_(), "tiny_int": pa.int8(), "small_int": pa.int16(), "int": pa.int32(),
         "big_int": pa.int64(), "large_int": pa.decimal128(38, 0), "float": pa.float32(), "double": pa.float64(),
         "date": pa.date32(), "date_time": TIMES, "char": TEXT, "varchar": TEXT, "string": TEXT,
         "json": TEXT, "variant": TEXT, "binary": pa.large_binary()}
SAME_TYPES = [{pa.string(), pa.large_string(), pa.string_view()}, {pa.binary(), pa.large_binary(), pa.binary_view()}]
WIDENINGS = [{pa.int8(), pa.int16(), pa.int32(), pa.int64(), pa.decimal128(38, 0)}, {pa.float32(), pa.float64()},
             {pa.date32(), TIMES}]
DAY = 86_400_000_000
TIME = re.compile(r"(\d{4})[-/]?(\d\d?)[-/]?(\d\d?)(?:[ T]?(\d\d?):?(\d\d?)(?::?(\d\d?))?(?:\.(\d+))?)?")
getcontext().prec = 99  # Digits, more than any DECIMAL has.


def lower(name):
    """Names are compared without regard to the case of ASCII letters, and of no others."""
    return name.encode().lower().decode()


def kind_of(column):
    """The name of its kind, what belongs to that, and the type that it has here."""
    kind = column["kind"]
    name, more = (kind, {}) if isinstance(kind, str) else next(iter(kind.items()))
    if name == "nested":
        return name, more, nested_type(more)
    return name, more, pa.decimal128(more["precision"], more["scale"]) if name == "decimal" else TYPES[name]


def nested_type(container: dict) -> pa.DataType:
    def member(kind: object) -> pa.DataType:
        return kind_of({"kind": kind})[2]

    if "array" in container:
        return pa.list_(member(container["array"]))
    if "map" in container:
        return pa.map_(member(container["map"]["key"]), member(container["map"]["value"]))
    return pa.struct([(field["name"], member(field["kind"])) for field in container["struct"]])


def rounded(number, digits):
    return Decimal(number).quantize(Decimal(1).scaleb(-digits), ROUND_HALF_UP)


def read_time(text, digits):
    """Microseconds since 1970, rounded to so many digits of a second."""
    *parts, fraction = TIME.fullmatch(text).groups("0")
    year, month, day, hour, minute, second = map(int, parts)
    # The years of Python begin with 1. The calendar is the same every 400 years, which are 146,097 days.
    days = date(year % 400 + 400, month, day).toordinal() + (year // 400 - 1) * 146_097 - date(1970, 1, 1).toordinal()
    return days * DAY + int((hour * 3600 + minute * 60 + rounded(f"{second}.{fraction}", digits)) * 1_000_000)


def read_value(text, column, exactly=False):
    """A value from its text: as the column keeps it, or exactly, to be compared with values of the column."""
    name, more, kind = kind_of(column)
    if kind == TEXT or name == "binary":
        return pa.scalar(text, kind)
    if name == "nested":
        expect(text in ("[]", "{}"), f"this program reads only an empty default of a nested column, not {text!r}")
        return pa.scalar({} if "struct" in more else [], kind)
    text = text.strip()
    if name == "boolean":
        return pa.scalar(text.lower() in ("1", "true", "t", "yes", "on"))
    if name == "decimal":
        number = Decimal(text)
        return pa.scalar(number, pa.decimal256(76, 38)) if exactly else pa.scalar(rounded(number, kind.scale), kind)
    if name in ("date", "date_time"):
        time = read_time(text, 6 if exactly else more.get("scale", 6))
        return pa.scalar(time // DAY, kind) if name == "date" and not exactly else pa.scalar(time, TIMES)
    return pa.scalar(float(text) if pa.types.is_floating(kind) else int(text), kind)


def is_same(stored: pa.DataType, kind: pa.DataType) -> bool:
    """Writers differ in the names of members and in the width of offsets."""
    if pa.types.is_nested(kind):
        is_container = stored.id == kind.id or (pa.types.is_large_list(stored) and pa.types.is_list(kind))
        return is_container and stored.num_fields == kind.num_fields and all(
            is_same(stored.field(at).type, kind.field(at).type) for at in range(kind.num_fields))
    return stored == kind or any({stored, kind} <= forms for forms in SAME_TYPES)


def convert(values, column):
    """A file's values in the type of their column. The two types must be related by widening, and no value may change."""
    stored, kind = values.type, kind_of(column)[2]
    if is_same(stored, kind):
        return values.cast(kind)
    problem = f"stores column {column['name']} as {stored}"
    is_related = any({stored, kind} <= types for types in WIDENINGS) or all(map(pa.types.is_decimal, (stored, kind)))
    expect(is_related, f"{problem}, but its type is {kind}")
    try:
        converted = values.cast(kind)
    except pa.ArrowInvalid:
        converted = None
    is_rounded_sum = column.get("aggregate") == "sum" and kind == pa.float32()
    expect(converted is not None and (is_rounded_sum or is_unchanged(converted.cast(stored), values)),
           f"{problem}, with a value that {kind} cannot hold")
    return converted


def is_unchanged(back, values) -> bool:
    """NaN counts as equal to itself."""
    return not pc.any(pc.and_(pc.not_equal(back, values), pc.equal(values, values))).as_py()


def read_rows(data, file, schema):
    """The rows of a file with the columns that the table has now."""
    stored = pq.ParquetFile(pa.BufferReader(data)).read()
    expect(len(stored) == file.rows, f"has {len(stored)} rows instead of {file.rows}")
    stored = stored.rename_columns([lower(name) for name in stored.column_names])
    past, rows = schema.get("past", {}).get("columns", {}), {}
    for column in schema["columns"]:
        change, kind = past.get(lower(column["name"]), {}), kind_of(column)[2]
        source = lower(change.get("stored", column["name"]))
        if source in stored.column_names:
            rows[column["name"]] = convert(stored[source], column)
        else:
            expect("added" in change, f"has no column {source}")
            text = change["added"].get("value")
            value = pa.scalar(None, kind) if text is None else read_value(text, column)
            rows[column["name"]] = pa.repeat(value, len(stored))
    for column, kinds in widened_sums(schema):
        source = lower(past[lower(column["name"])].get("stored", column["name"]))
        found = stored[source].type if source in stored.column_names else kinds[0]
        rows[f"\0{column['name']}"] = pa.repeat(sum(width(kind) < width(found) for kind in kinds[:-1]), len(stored))
    return pa.table(rows)


def width(kind: pa.DataType) -> tuple[int, int]:
    return kind.bit_width, getattr(kind, "precision", 0)


def widened_sums(schema: dict) -> list[tuple[dict, list[pa.DataType]]]:
    """Each widened SUM column with the types of its stages. `read_rows` appends a column of stage numbers for each."""
    past = schema.get("past", {}).get("columns", {})
    return [(column, [kind_of({"kind": kind})[2] for kind in earlier + [column["kind"]]])
            for column in schema["columns"] if (earlier := past.get(lower(column["name"]), {}).get("summed_as"))]


def holds(condition, rows, columns):
    """For which rows a condition of a DELETE holds."""
    column = {lower(column["name"]): column for column in columns}[lower(condition["column"])]
    values, comparison = rows[column["name"]], condition["comparison"]
    if comparison in ("is_null", "is_not_null"):
        return values.is_null() if comparison == "is_null" else values.is_valid()
    wanted = [read_value(text, column, exactly=True) for text in condition["values"]]
    values = values.cast(wanted[0].type)
    if comparison in ("in", "not_in"):
        found = reduce(pc.or_, [pc.equal(values, value) for value in wanted])
        found = found if comparison == "in" else pc.invert(found)
    else:  # Arrow has the same names for the others, but for `less_equal` and `greater_equal`.
        found = getattr(pc, comparison.replace("_or_", "_"))(values, wanted[0])
    return found.fill_null(False)


def merge(rows, columns, model, widened):
    """Makes one row of those with equal keys. The newest are the last."""
    for column in columns:
        if column.get("aggregate") == "sequence":  # The sort is stable, so the newest of equal values stays last.
            values = rows[column["name"]]
            rows = pa.concat_tables([rows.filter(values.is_null()), rows.filter(values.is_valid()).sort_by(column["name"])])
    names, numbers = rows.column_names, pa.arange(0, len(rows))
    rows = rows.rename_columns([str(at) for at in range(len(names))])  # Any text may be the name of a column.
    keys = [str(at) for at, column in enumerate(columns) if column["key"]]

    def each(values, step):
        """What a step of Arrow makes of the values of each key. One thread keeps the keys in their order."""
        return rows.select(keys).append_column("", values).group_by(keys, use_threads=False).aggregate([("", step)])[-1]

    merged = rows.take(each(numbers, "max"))
    for at, column in enumerate(columns):
        if model == "aggregate" and not column["key"]:
            merged = merged.set_column(at, str(at), aggregate(column["aggregate"], rows[at], numbers, each))
    for extra, (column, kinds) in enumerate(widened, len(columns)):
        at, first = columns.index(column), each(numbers, "min")
        sums = pa.nulls(len(merged))
        for stage, kind in enumerate(kinds):
            # The total so far joins this stage as one more row for each key.
            own = pc.if_else(pc.equal(rows[extra], stage), rows[at], None).cast(kind)
            both = pa.concat_tables([rows.select(keys).append_column("sum", own),
                                     rows.select(keys).take(first).append_column("sum", sums.cast(kind))])
            sums = merge(both, columns[:len(keys)] + [column], model, [])["sum"]
        merged = merged.set_column(at, str(at), sums)
    return merged.rename_columns(names).select(range(len(columns)))


def aggregate(how, values, numbers, each):
    """One value for each key, from the values of a column."""
    kind = values.type
    if how == "replace":
        return values.take(each(numbers, "max"))
    if how == "replace_if_not_null":
        return values.take(each(pc.if_else(values.is_valid(), numbers, None), "max"))
    expect(how in ("sum", "min", "max"), f"aggregate {how!r} is not known")
    if pa.types.is_floating(kind):
        return each(values, how).cast(kind) if how == "sum" else in_order(each(in_order(values), how)).view(kind)
    return each(values, how) if how != "sum" else total(values, each)


def in_order(values):
    """FLOATs and DOUBLEs as whole numbers in the order that the page says, and those as the bits of what they were."""
    whole = pa.int32() if values.type.bit_width == 32 else pa.int64()
    bits = values.combine_chunks().view(whole)
    return pc.if_else(pc.less(bits, 0), pc.bit_wise_xor(bits, pa.scalar(2 ** (whole.bit_width - 1) - 1, whole)), bits)


def total(values, each):
    """Sums. Those that leave the range of their type go on from its other end."""
    kind, scale = values.type, getattr(values.type, "scale", 0)
    sums = each(values.cast(pa.decimal256(76, scale)), "sum")
    try:
        return sums.cast(kind)
    except pa.ArrowInvalid:
        is_decimal = pa.types.is_decimal(kind)
        highest = (10 ** kind.precision if is_decimal else 2 ** (kind.bit_width - 1)) - 1
        lowest = -highest if is_decimal else -highest - 1
        size = highest - lowest + 1
        inside = [one and (int(one.scaleb(scale)) - lowest) % size + lowest for one in sums.to_pylist()]
        return pa.array([one and Decimal(one).scaleb(-scale) for one in inside], sums.type).cast(kind)


# --- The program ------------------------------------------------------------------------------------------------------

TOMBSTONES, DELETED = 2 ** 64 - 1, "\1deleted"


def with_tombstones(schema):
    """The schema with the hidden column that is true in tombstones."""
    past = schema.get("past", {}).get("columns", {}) | {DELETED: {"added": {"value": "0"}}}
    column = {"name": DELETED, "kind": "boolean", "key": False, "nullable": False}
    return schema | {"columns": [*schema["columns"], column], "past": {"columns": past}}


def read_tablet(root, tablet, table, want_rows, problems):
    """Verifies all files of a tablet, and gives its rows, if they are wanted."""
    has_tombstones = any(delete.version == TOMBSTONES for delete in tablet.deletes)
    schema, read = with_tombstones(table["schema"]) if has_tombstones else table["schema"], []
    model, columns = schema.get("model", "duplicate"), schema["columns"]
    expect(model in ("duplicate", "unique", "primary", "aggregate"), f"model {model!r} is not known")
    for rowset in tablet.rowsets:
        deletes = [json.loads(delete.predicate) for delete in tablet.deletes if rowset.end_version < delete.version < TOMBSTONES]
        for file in rowset.files:
            with going_on(problems), reading(f"table {table['name']}, tablet {tablet.tablet_id}, {file.name}"):
                data = read_blob(root, file)
                if want_rows:
                    rows = read_rows(data, file, schema)
                    for delete in deletes:
                        gone = reduce(pc.and_, [holds(condition, rows, columns) for condition in delete["conditions"]])
                        rows = rows.filter(pc.invert(gone))
                    read.append(rows)
    if model == "duplicate":
        return read
    # Without one of its files nobody can tell what the others are worth.
    if not read or len(read) != len(files_of([tablet])):
        return []
    rows = merge(pa.concat_tables(read), columns, model, widened_sums(schema))
    return [rows.filter(pc.invert(rows[DELETED])).drop_columns(DELETED) if has_tombstones else rows]


def read_table(root, table, tablets, target, problems):
    """Verifies what a table consists of; with a target folder its rows are written there."""
    before, written = len(problems), 0
    schema = pa.schema([(column["name"], kind_of(column)[2]) for column in table["schema"]["columns"]])
    path = target and target / f"{table['name'].replace('/', '%2F')}.parquet.incomplete"
    with pq.ParquetWriter(path, schema, store_schema=False) if target else nullcontext() as writer:
        for partition in table["partitions"]:
            for number in partition["tablets"] if partition["visible_version"] > 1 else []:
                with going_on(problems), reading(f"table {table['name']}, tablet {number}"):
                    expect(number in tablets, "is in no manifest")
                    tablet = tablets.pop(number)
                    ends = [1] + [rowset.end_version for rowset in tablet.rowsets]
                    expect([rowset.start_version - 1 for rowset in tablet.rowsets] == ends[:-1]
                           and ends[-1] == tablet.version == partition["visible_version"], "lacks versions")
                    for rows in read_tablet(root, tablet, table, bool(target), problems):
                        writer.write_table(rows)
                        written += len(rows)
    whole = len(problems) == before
    if target and whole:
        path.rename(path.with_suffix(""))
    print(f"table {table['name']}: {'whole' if whole else 'INCOMPLETE'}{f', {written} rows written' if target else ''}")


def check_reuse(info, packs):
    """Compares what the info says about other jobs' packs with the manifests. Both fields are optional."""
    shared = [pack for pack in packs if pack[:16] != info["pack_prefix"]]
    prefixes = sorted({pack[:16] for pack in shared})
    reused = sum(file.length for pack in shared for file in packs[pack] if hasattr(file, "name"))  # Layers have none.
    expect(sorted(info.get("shared_prefixes", prefixes)) == prefixes,
           f"`shared_prefixes` differs from the manifests, which name {prefixes}")
    expect(info.get("reused_bytes", reused) == reused,
           f"`reused_bytes` differs from the manifests, which reuse {reused} bytes")


def read_snapshot(root, path, target, problems):
    info = read_info(path)
    tables = read_meta(path.parent, info["meta"]["name"], info["meta"]["bytes"])["tables"]
    tablets, packs = {}, {}
    for entry in info["manifests"]:
        with going_on(problems):
            listed, defined = read_manifest(path.parent, info, entry, packs, problems)
            tablets.update((tablet.tablet_id, tablet) for tablet in listed)
            tables += defined
    for file in files_of(tablets.values()):
        packs.setdefault(file.pack.hex(), []).append(file)
    if not problems:  # The comparison needs every manifest part.
        with going_on(problems), reading(path.name):
            check_reuse(info, packs)

    if info["content"] == "METADATA_ONLY":
        print("the snapshot has only metadata, no rows")
        return expect(not target, "there is nothing to write")
    if target:
        with reading(target):
            target.mkdir(parents=True)
    for table in tables:
        with going_on(problems), reading(f"table {table['name']}"):
            read_table(root, table, tablets, target, problems)
    for pack, files in packs.items():
        with going_on(problems):
            check_pack(root, pack, files)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("location", type=Path)
    parser.add_argument("label", nargs="?")
    parser.add_argument("timestamp", nargs="?", default="")
    parser.add_argument("--to", type=Path, metavar="DIR", help="a new folder")
    parser.add_argument("--key-file", type=Path, metavar="FILE", help="holds the passphrase")
    arguments = parser.parse_args()
    if arguments.to and not arguments.label:
        parser.error("--to needs the label of a snapshot")

    root, problems = arguments.location.resolve(), []
    with going_on(problems):
        passphrases = list(filter(None, [os.environb.get(b"COFFER_PASSPHRASE")]))
        if arguments.key_file:
            with reading(arguments.key_file):
                passphrases = key_file_passphrases(arguments.key_file.read_bytes())
        repository = open_repository(root, passphrases, problems)
        infos = [path for path in sorted(root.glob("__ss_*/__info_*")) if INFO.fullmatch(path.name)]
        if arguments.label:
            infos = [path for path in infos if path.parent.name == f"__ss_{arguments.label}"
                     and path.name.startswith(f"__info_{arguments.timestamp}")]
            expect(infos, "there is no such snapshot")
            expect(len(infos) == 1, "say which: " + ", ".join(path.name[len("__info_"):] for path in infos))
            read_snapshot(root, infos[0], arguments.to, problems)
        else:
            print(f"repository {repository['name']}, {len(infos)} snapshots")
            for path in infos:
                with going_on(problems):
                    info = read_info(path)
                    print(f"{info['label']} {info['timestamp']}: {info['content']} of database {info['database']}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
