//! Reads `core-site.xml` and `hdfs-site.xml` from a configuration folder into one property map.
//!
//! The files are re-read whenever a store is opened, so edits apply without a restart. As in Hadoop, `${name}` in a
//! value expands to that property. XInclude is not supported.

use coffer_stdx::{Error, Result};
use encoding_rs::{Encoding, UTF_8};
use roxmltree::{Document, Node, ParsingOptions};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

/// The files to read. The later one overrides the earlier.
const FILES: [&str; 2] = ["core-site.xml", "hdfs-site.xml"];
const MAX_FILE_BYTES: u64 = 4 << 20;
/// Maximum `${name}` substitutions per value, which stops circular references.
const MAX_SUBSTITUTIONS: usize = 20;
/// Expansion stops once a value exceeds this size.
const MAX_VALUE_BYTES: usize = 64 << 10;

/// Modification time and size of each file, to detect changes. `None` if a file is missing or inaccessible.
pub type Stamp = [Option<(SystemTime, u64)>; FILES.len()];

/// Returns the modification times and sizes of the configuration files in `folder`, to detect edits.
pub fn stamp(folder: &Path) -> Stamp {
    FILES.map(|name| {
        let meta = std::fs::metadata(folder.join(name)).ok()?;
        Some((meta.modified().ok()?, meta.len()))
    })
}

/// Reads the properties of the files in `folder`. Missing files are skipped.
pub(super) fn read(folder: &Path) -> Result<BTreeMap<String, String>> {
    let mut properties = BTreeMap::new();
    for name in FILES {
        let path = folder.join(name);
        let fault = |cause: String| Error::invalid(format!("configuration {}: {cause}", path.display()));
        match std::fs::metadata(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            Err(error) => return Err(fault(error.to_string())),
            Ok(meta) if meta.len() > MAX_FILE_BYTES => {
                return Err(fault(format!("is larger than {MAX_FILE_BYTES} bytes")));
            }
            Ok(_) => {}
        }
        let bytes = std::fs::read(&path).map_err(|error| fault(error.to_string()))?;
        let text = decode(&bytes).map_err(fault)?;
        properties.extend(parse(&text).map_err(fault)?);
    }
    Ok(expanded(&properties))
}

/// Decode a file according to its byte order mark, else its XML declaration, else as UTF-8.
fn decode(bytes: &[u8]) -> std::result::Result<String, String> {
    let declared = match declared_encoding(bytes) {
        Some(label) => Encoding::for_label(label.as_bytes())
            .ok_or_else(|| format!("declares the unknown encoding '{label}'; save it as UTF-8"))?,
        None => UTF_8,
    };
    // `output_encoding` maps UTF-16 to UTF-8: a file whose declaration is readable as ASCII cannot be UTF-16.
    match declared.output_encoding().decode(bytes) {
        (text, _, false) => Ok(text.into_owned()),
        (_, used, true) => Err(format!("is not valid {}; correct the encoding in its XML declaration", used.name())),
    }
}

fn declared_encoding(bytes: &[u8]) -> Option<&str> {
    let declaration = bytes.strip_prefix(b"<?xml")?.split(|byte| *byte == b'>').next()?;
    let (_, rest) = std::str::from_utf8(declaration).ok()?.split_once("encoding")?;
    rest.split(['"', '\'']).nth(1)
}

fn parse(text: &str) -> std::result::Result<Vec<(String, String)>, String> {
    // Allowing DTDs is safe: without a resolver, external DTDs and entities are never fetched.
    let options = ParsingOptions { allow_dtd: true, ..ParsingOptions::default() };
    let tree = Document::parse_with_options(text, options).map_err(|error| format!("is no XML: {error}"))?;
    let root = tree.root_element();
    if !root.has_tag_name("configuration") {
        return Err("has no <configuration>".to_owned());
    }
    let sections = root.descendants().filter(|node| node.has_tag_name("configuration"));
    let properties = sections.flat_map(|section| section.children()).filter(|node| node.has_tag_name("property"));
    Ok(properties.filter_map(|property| Some((field(property, "name")?, field(property, "value")?))).collect())
}

/// The text of the child element `name` without XML comments, or else the attribute `name`, as Hadoop allows.
fn field(property: Node<'_, '_>, name: &str) -> Option<String> {
    let text: String = match property.children().find(|node| node.has_tag_name(name)) {
        Some(element) => element.children().filter(|node| node.is_text()).filter_map(|node| node.text()).collect(),
        None => property.attribute(name)?.to_owned(),
    };
    Some(text.trim().to_owned())
}

/// Expands every `${name}` that refers to an existing property.
fn expanded(properties: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let expand = |value: &str| {
        let mut value = value.to_owned();
        for _ in 0..MAX_SUBSTITUTIONS {
            let Some((found, name)) = variable(&value, properties).filter(|_| value.len() <= MAX_VALUE_BYTES) else {
                break;
            };
            value = value.replace(&found, &properties[&name]);
        }
        value
    };
    properties.iter().map(|(name, value)| (name.clone(), expand(value))).collect()
}

/// The first `${name}` that refers to a property, as (full placeholder, name).
fn variable(value: &str, properties: &BTreeMap<String, String>) -> Option<(String, String)> {
    value.match_indices("${").find_map(|(at, _)| {
        let name = &value[at + 2..at + value[at..].find('}')?];
        properties.contains_key(name).then(|| (format!("${{{name}}}"), name.to_owned()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_files_are_merged_and_variables_are_expanded() {
        let dir = tempfile::tempdir().unwrap();
        assert!(read(dir.path()).unwrap().is_empty());
        let site = |name: &str, body: &str| {
            std::fs::write(
                dir.path().join(name),
                format!("<?xml version=\"1.0\"?>\n<configuration>{body}</configuration>"),
            )
        };
        site(
            "core-site.xml",
            "<!-- a --><property><name>a</name><value> 1 &amp; ${b}</value></property>
             <property><name>c</name><value>old</value></property>",
        )
        .unwrap();
        site(
            "hdfs-site.xml",
            "<property><name>b</name><value>2</value><final>true</final></property>
             <property><name>c</name><value>new ${unknown} ${c}</value></property><property><name>d</name></property>",
        )
        .unwrap();
        let properties = read(dir.path()).unwrap();
        assert_eq!(properties["a"], "1 & 2");
        assert_eq!(properties["b"], "2");
        assert!(properties["c"].starts_with("new ${unknown}"));
        assert!(!properties.contains_key("d"));
    }

    #[test]
    fn parse_errors_name_the_file() {
        let dir = tempfile::tempdir().unwrap();
        for (body, says) in [("<configuration>", "no XML"), ("<other/>", "no <configuration>")] {
            std::fs::write(dir.path().join("hdfs-site.xml"), body).unwrap();
            let error = read(dir.path()).unwrap_err();
            assert!(error.message().contains("hdfs-site.xml") && error.message().contains(says), "{error}");
        }
    }

    #[test]
    fn comments_doctypes_and_encodings_do_not_change_a_value() {
        let file = |prolog: &str, value: &str| {
            format!("{prolog}<configuration><property><name>a</name><value>{value}</value></property></configuration>")
        };
        let latin1 = |text: String| text.chars().map(|letter| u8::try_from(letter).unwrap()).collect::<Vec<u8>>();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("core-site.xml");
        for bytes in [
            file("", "<!-- old -->ca<!-- x --><![CDATA[f]]>é\n").into_bytes(),
            file("<!DOCTYPE configuration SYSTEM 'configuration.dtd'>", "café").into_bytes(),
            file("<!DOCTYPE configuration [<!ENTITY e 'caf'>]>", "&e;é").into_bytes(),
            latin1(file("<?xml version='1.0' encoding='ISO-8859-1'?>", "café")),
            file("\u{feff}", "café").encode_utf16().flat_map(u16::to_le_bytes).collect(),
            "<configuration><property name='a' value='café'/></configuration>".as_bytes().to_vec(),
        ] {
            std::fs::write(&path, &bytes).unwrap();
            assert_eq!(read(dir.path()).unwrap()["a"], "café", "{}", String::from_utf8_lossy(&bytes));
        }
        std::fs::write(&path, latin1(file("", "café"))).unwrap();
        assert!(read(dir.path()).unwrap_err().message().contains("not valid UTF-8"));
    }
}
