//! Compiles the .proto files in pure Rust; `bytes` fields become `bytes::Bytes`, so that payloads are not copied.

const FILES: [&str; 16] = [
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
    "resume",
    "checksums",
    "pace",
];
/// The messages that may gain fields. List every new one; those of Coffer 0.2.0 are closed.
const OPEN: [&str; 46] = [
    "AllowDownloads",
    "ArchiveContinued",
    "BadLink",
    "CheckLinks",
    "ChecksumScan",
    "ChecksumsComputed",
    "ComputeChecksums",
    "ContinuedArchived",
    "CountRows",
    "CurrentFiles",
    "CurrentPace",
    "DeletedRows",
    "DeletedRowsFound",
    "FetchRaftMessage",
    "FindReaders",
    "GetPace",
    "HandoverReply",
    "HandoverRequest",
    "LinkEcho",
    "LinkReport",
    "ListOrigins",
    "ListSetAside",
    "ListUploads",
    "ManyPaths",
    "OfferUploads",
    "PackShare",
    "ReadSetAside",
    "ReadersFound",
    "RebuildTablet",
    "RebuildTablets",
    "ResumeDone",
    "RestoredTablets",
    "RowsCounted",
    "SetAsideBatch",
    "SetAsideContents",
    "SetAsideCopy",
    "SetAsideListing",
    "SetAsideReplaced",
    "SuspendJob",
    "TabletChecksums",
    "TabletOrigin",
    "TabletOrigins",
    "UpkeepDone",
    "UpkeepTablets",
    "UploadedTablets",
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
