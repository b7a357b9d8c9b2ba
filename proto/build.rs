//! Compiles the .proto files in pure Rust; `bytes` fields become `bytes::Bytes`, so that payloads are not copied.

const FILES: [&str; 13] = [
    "types",
    "agent",
    "frontend",
    "frontends",
    "tablet",
    "files",
    "broker",
    "options",
    "recovery",
    "history",
    "copy",
    "upkeep",
    "links",
];
/// The messages that may gain fields. List every new one; those of Coffer 0.2.0 are closed.
const OPEN: [&str; 31] = [
    "ArchiveContinued",
    "BadLink",
    "CheckLinks",
    "ContinuedArchived",
    "CountRows",
    "DeletedRows",
    "DeletedRowsFound",
    "FetchRaftMessage",
    "FindReaders",
    "HandoverReply",
    "HandoverRequest",
    "LinkEcho",
    "LinkReport",
    "ListOrigins",
    "ListSetAside",
    "ManyPaths",
    "ReadSetAside",
    "ReadersFound",
    "RebuildTablet",
    "RebuildTablets",
    "RowsCounted",
    "SetAsideBatch",
    "SetAsideContents",
    "SetAsideCopy",
    "SetAsideListing",
    "SetAsideReplaced",
    "TabletOrigin",
    "TabletOrigins",
    "UpkeepDone",
    "UpkeepTablets",
    "WatchLinks",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = FILES.map(|name| format!("proto/{name}.proto"));
    let descriptors = protox::compile(files, ["proto"])?;
    let builder = tonic_prost_build::configure().bytes(".");
    OPEN.iter()
        .fold(builder, |builder, name| builder.type_attribute(name, "#[non_exhaustive]"))
        .compile_fds(descriptors)?;
    Ok(())
}
