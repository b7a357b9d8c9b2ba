//! Converts HDFS errors to Coffer errors that name the call, the host and port, the cause and the setting to change.
//!
//! The error kind follows the Java exception class that the NameNode reports. Unrecognised errors count as transient: a
//! lost connection, a NameNode fail-over, a block that is not available yet. An unrecognised exception is still an
//! answer, so it is reported at once, and not as an outage.

use super::refusal;
use super::replica::DatanodeId;
use super::settings::{ClusterSettings, Kerberos};
use coffer_stdx::error::Reason;
use coffer_stdx::{Error, ErrorKind};
use hdfs_native::HdfsError;
use std::io;

pub(super) const HOSTNAME_ADVICE: &str = "when DataNodes announce addresses that cannot be reached from here, set \
                               dfs.client.use.datanode.hostname = true";
const LOGIN_ADVICE: &str = "set kerberos_principal and kerberos_keytab, and check that the realm's KDC is in krb5.conf";
pub(super) const NO_ROOM: &str = "HDFS is full; free space or add DataNodes";
const OVER_QUOTA: &str = "An HDFS quota is exceeded; free space or raise the quota";
const NOT_PERMITTED: &str = "HDFS denied access; act as another user (property username), or change owner or mode";
const UNREACHABLE: &str = "HDFS is not available; check the location, and that its NameNode and DataNodes are running";
const REFUSED: &str = "The NameNode refused the request; check its reason, and its log";
const WRITE_REFUSED: &str = "The NameNode refused to continue a file; check its reason, and its log";
const TOO_FEW_DATANODES: &str =
    "Too few DataNodes are alive and have room for the folder's erasure coding policy; add some, or change the policy";
/// Exceptions of a NameNode or router that is starting, failing over, overloaded or cut off.
const OUTAGES: [&str; 14] = [
    "StandbyException",
    "ObserverRetryOnActiveException",
    "RetriableException",
    "RetryStartFileException",
    "RpcServerException",
    "CallQueueOverflowException",
    "NotReplicatedYetException",
    "RecoveryInProgressException",
    "NoNamenodesAvailableException",
    "ConnectException",
    "ConnectTimeoutException",
    "SocketException",
    "SocketTimeoutException",
    "EOFException",
];

pub(super) fn convert(doing: &str, cluster: &ClusterSettings, error: HdfsError) -> Error {
    let (class, text) = match &error {
        HdfsError::RPCError(class, message) | HdfsError::FatalRPCError(class, message) => {
            (short_name(class).to_owned(), first_line(message).to_owned())
        }
        other => (String::new(), other.to_string()),
    };
    let (kind, cause) = classify(cluster, error);
    let reason = match kind {
        // Detect a failed block placement by its text, because the NameNode reports it as a plain IOException.
        ErrorKind::NoSpace if text.contains("minReplication") => Some(Reason::BlockNotPlaced),
        ErrorKind::Unavailable if is_safe_mode(&class, &text) => Some(Reason::SafeMode),
        _ => None,
    };
    let error = Error::new(kind, format!("{doing}: {cause}")).with_reason(reason);
    match lead(kind, &class, &text) {
        Some(lead) => error.with_lead(lead),
        None => error,
    }
}

/// The lead sentence for a failure that an operator must act on, given the exception's class, if any, and its text.
fn lead(kind: ErrorKind, class: &str, text: &str) -> Option<&'static str> {
    if let Some((_, lead)) = refusal::permanent(class, text) {
        return Some(lead);
    }
    let is_answer = !class.is_empty() && !OUTAGES.contains(&class) && !text.contains("There are 0 datanode");
    Some(match kind {
        ErrorKind::Denied if is_about_rights(class) && !requires_kerberos(text) => NOT_PERMITTED,
        ErrorKind::Denied => "The login to HDFS failed; check the repository's Kerberos properties",
        ErrorKind::NoSpace if class.contains("Quota") => OVER_QUOTA,
        ErrorKind::NoSpace => NO_ROOM,
        ErrorKind::Unavailable if is_safe_mode(class, text) => {
            "HDFS is in safe mode; wait for it to end, or ask its administrator"
        }
        ErrorKind::Unavailable if unplaced_policy(text).is_some() => TOO_FEW_DATANODES,
        ErrorKind::Unavailable if is_answer => REFUSED,
        ErrorKind::Unavailable | ErrorKind::Timeout => UNREACHABLE,
        _ => return None,
    })
}

/// Authorization plug-ins, such as Ranger, throw subclasses.
fn is_about_rights(class: &str) -> bool {
    class.ends_with("AccessControlException") || matches!(class, "AuthorizationException" | "AclException")
}

/// The erasure coding policy for which, according to `text`, the NameNode found too few DataNodes.
pub(super) fn unplaced_policy(text: &str) -> Option<&str> {
    text.rsplit_once(" required nodes for ")?.1.split(['.', ' ']).next()
}

/// [`convert`] for an open file. An unrecognised refusal may concern only that file, so another is worth trying.
pub(super) fn convert_write(doing: &str, cluster: &ClusterSettings, error: HdfsError) -> Error {
    let error = convert(doing, cluster, error);
    if error.lead() == Some(REFUSED) { Error::unavailable(error.details()).with_lead(WRITE_REFUSED) } else { error }
}

/// The error for a call that got no response within `seconds`.
pub(super) fn timed_out(doing: &str, cluster: &ClusterSettings, seconds: u64) -> Error {
    let name = cluster.name();
    Error::timeout(format!(
        "{doing}: no answer within {seconds} s from {name}; check host and RPC port (that of fs.defaultFS), and that a \
         firewall lets this host reach it"
    ))
    .with_lead(UNREACHABLE)
}

/// Whether a DataNode caused the error. `diagnose` may identify which one.
pub(super) fn blames_datanodes(error: &HdfsError) -> bool {
    match error {
        HdfsError::DataTransferError(_) => true,
        // A lost NameNode connection mentions "RPC listener"; other I/O errors come from DataNodes.
        HdfsError::IOError(error) => !error.to_string().contains("RPC listener"),
        _ => false,
    }
}

/// Whether the error says that a parent component of the path is a file.
pub(super) fn parent_is_file(error: &HdfsError) -> bool {
    matches!(error, HdfsError::RPCError(class, _) if class.ends_with(".ParentNotDirectoryException"))
}

/// Whether the store itself should repeat a failed call. Safe mode and refusals last, so they go to the caller at once:
/// retries here would multiply with the caller's, and hide the cause from the operator for minutes.
pub(super) fn is_retryable(error: &Error) -> bool {
    error.kind().is_transient()
        && error.reason() != Some(Reason::SafeMode)
        && !matches!(error.lead(), Some(REFUSED | TOO_FEW_DATANODES))
}

/// Whether retrying the write, possibly on other DataNodes, may succeed.
pub(super) fn is_retryable_write(error: &Error) -> bool {
    is_retryable(error) || error.reason() == Some(Reason::BlockNotPlaced)
}

fn classify(cluster: &ClusterSettings, error: HdfsError) -> (ErrorKind, String) {
    let name = cluster.name();
    match error {
        HdfsError::IOError(error) => connection(cluster, &error),
        HdfsError::RPCError(class, message) | HdfsError::FatalRPCError(class, message) => {
            classify_exception(cluster, &class, &message)
        }
        HdfsError::AlreadyExists(message) => (ErrorKind::AlreadyExists, first_line(&message).to_owned()),
        HdfsError::FileNotFound(path) => (ErrorKind::NotFound, format!("{path} does not exist")),
        HdfsError::IsADirectoryError(path) => (ErrorKind::NotFound, format!("{path} is a folder")),
        HdfsError::DataTransferError(message) => {
            (ErrorKind::Unavailable, format!("DataNodes of {name} failed: {}; {HOSTNAME_ADVICE}", datanodes(&message)))
        }
        HdfsError::ChecksumError => {
            (ErrorKind::Corrupt, "the checksum of a block is wrong on every replica".to_owned())
        }
        HdfsError::BlocksNotFound(path) => (ErrorKind::Unavailable, format!("no DataNode has the blocks of {path}")),
        HdfsError::InvalidPath(_) | HdfsError::InvalidArgument(_) | HdfsError::UrlParseError(_) => {
            (ErrorKind::Invalid, error.to_string())
        }
        HdfsError::UnsupportedErasureCodingPolicy(_)
        | HdfsError::UnsupportedFeature(_)
        | HdfsError::TrashNotEnabled => (ErrorKind::NotSupported, error.to_string()),
        HdfsError::SASLError(_) | HdfsError::GSSAPIError(..) | HdfsError::NoSASLMechanism => login(cluster, &error),
        HdfsError::OperationFailed(message) if message.contains("credential store") => {
            (ErrorKind::Denied, format!("{name}: {message}; {LOGIN_ADVICE}"))
        }
        other => (ErrorKind::Unavailable, format!("{name}: {other}")),
    }
}

fn connection(cluster: &ClusterSettings, error: &io::Error) -> (ErrorKind, String) {
    let text = error.to_string();
    let name = cluster.name();
    let kind = if error.kind() == io::ErrorKind::TimedOut { ErrorKind::Timeout } else { ErrorKind::Unavailable };
    let advice = match error.kind() {
        _ if text.contains("lookup address") => match (&cluster.nameservice, cluster.url.ends_with(":8020")) {
            (None, true) => {
                "; unknown host: correct the location, or when it is a nameservice set dfs.nameservices, \
                 dfs.ha.namenodes.* and dfs.namenode.rpc-address.*"
            }
            _ => "; unknown host: correct the location or this machine's DNS settings",
        },
        io::ErrorKind::ConnectionRefused => {
            "; nothing listens there: is this the RPC port of a running NameNode \
                                             (that of fs.defaultFS, not the one of its web page)?"
        }
        // Suggest Kerberos too: hdfs-native reports a rejection by a Kerberos cluster as an aborted connection.
        io::ErrorKind::ConnectionAborted if cluster.kerberos.is_none() => {
            "; it closed the connection: it is stopping, it requires Kerberos (set hadoop.security.authentication = \
             kerberos, kerberos_principal and kerberos_keytab), or this is not the RPC port of a NameNode (that of \
             fs.defaultFS, not the one of its web page)"
        }
        io::ErrorKind::UnexpectedEof
        | io::ErrorKind::ConnectionAborted
        | io::ErrorKind::ConnectionReset
        | io::ErrorKind::BrokenPipe => {
            "; it closed the connection: it is stopping, or this is not the RPC port of a NameNode (that of \
             fs.defaultFS, not the one of its web page)"
        }
        _ => "",
    };
    (kind, format!("{name}: {text}{advice}"))
}

/// The name of a Java class without its package and outer class.
fn short_name(class: &str) -> &str {
    class.rsplit(['.', '$']).next().unwrap_or(class)
}

fn is_safe_mode(class: &str, text: &str) -> bool {
    class == "SafeModeException" || text.contains("SafeModeException") || text.contains("Name node is in safe mode")
}

fn requires_kerberos(text: &str) -> bool {
    text.contains("SIMPLE authentication is not enabled")
}

/// Maps a Java exception to an error kind and message, by its class.
fn classify_exception(cluster: &ClusterSettings, class: &str, message: &str) -> (ErrorKind, String) {
    let short = short_name(class);
    let text = first_line(message);
    let name = cluster.name();
    let said = format!("{name} says {short}: {text}");
    if is_safe_mode(short, text) {
        let advice = "wait until its DataNodes have reported; hdfs dfsadmin -safemode get shows the state";
        return (ErrorKind::Unavailable, format!("{name} is in safe mode: {advice} ({text})"));
    }
    if let Some((kind, _)) = refusal::permanent(short, text) {
        return (kind, said);
    }
    match short {
        "StandbyException" | "ObserverRetryOnActiveException" => {
            (ErrorKind::Unavailable, format!("no NameNode of {name} is active ({text})"))
        }
        "ParentNotDirectoryException" => (ErrorKind::NotFound, said),
        "AccessControlException" if requires_kerberos(text) => {
            let advice = "set hadoop.security.authentication = kerberos, kerberos_principal and kerberos_keytab";
            (ErrorKind::Denied, format!("{name} requires Kerberos: {advice} ({text})"))
        }
        _ if is_about_rights(short) => (ErrorKind::Denied, said),
        "SaslException" | "GSSException" | "InvalidToken" => {
            (ErrorKind::Denied, format!("{said}; {}", login_advice(text, cluster.kerberos.as_ref())))
        }
        "FileNotFoundException" => (ErrorKind::NotFound, said),
        "FileAlreadyExistsException" | "AlreadyBeingCreatedException" => (ErrorKind::AlreadyExists, said),
        "NSQuotaExceededException"
        | "DSQuotaExceededException"
        | "QuotaByStorageTypeExceededException"
        | "QuotaExceededException" => (ErrorKind::NoSpace, format!("quota exceeded at {name}: {text}")),
        // Report this exception as transient, because hdfs-native does not retry it.
        "NotReplicatedYetException" => {
            let busy = "DataNodes are late to report a block; are they, or the NameNode, overloaded?";
            (ErrorKind::Unavailable, format!("{name}: {busy} ({text})"))
        }
        "DiskOutOfSpaceException" => (ErrorKind::NoSpace, said),
        "InvalidPathException"
        | "HadoopIllegalArgumentException"
        | "PathComponentTooLongException"
        | "VersionMismatch"
        | "RpcNoSuchProtocolException"
        | "RpcNoSuchMethodException" => (ErrorKind::Invalid, said),
        "UnresolvedPathException" | "UnsupportedOperationException" => (ErrorKind::NotSupported, said),
        _ if text.contains("must both be directories") => (ErrorKind::Conflict, format!("a folder is there: {text}")),
        _ if text.contains("minReplication") && text.contains("There are 0 datanode") => {
            (ErrorKind::Unavailable, format!("{name} has no live DataNode: {text}"))
        }
        _ if text.contains("minReplication") => {
            (ErrorKind::NoSpace, format!("no DataNode of {name} has room for a block: {text}"))
        }
        _ => (ErrorKind::Unavailable, said),
    }
}

fn login(cluster: &ClusterSettings, error: &HdfsError) -> (ErrorKind, String) {
    let text = error.to_string();
    // An unreachable KDC is transient; other login failures are credential errors.
    let kind = match text.contains("Cannot contact any KDC") || text.contains("Cannot find KDC") {
        true => ErrorKind::Unavailable,
        false => ErrorKind::Denied,
    };
    let who = cluster.kerberos.as_ref().and_then(|kerberos| kerberos.principal.clone());
    let who = who.map_or_else(|| "with the tickets of this process".to_owned(), |name| format!("as {name}"));
    let (name, advice) = (cluster.name(), login_advice(&text, cluster.kerberos.as_ref()));
    (kind, format!("Kerberos login {who} at {name} failed: {}; {advice}", first_line(&text)))
}

/// Advice for a failed login. Clock skew and expired tickets need different advice from wrong keys or principals.
fn login_advice(reason: &str, kerberos: Option<&Kerberos>) -> &'static str {
    let has_keytab = kerberos.is_some_and(|one| one.keytab.is_some() || one.keytab_content.is_some());
    let says = |parts: &[&str]| parts.iter().any(|part| reason.contains(part));
    if says(&["Clock skew", "Ticket not yet valid"]) {
        "set the clocks of this host, the KDC and the cluster: Kerberos allows a difference of five minutes at most"
    } else if says(&["Ticket expired", "credentials have expired"]) {
        "the ticket has expired: renew it with kinit, or set kerberos_principal and kerberos_keytab"
    } else if says(&["Decrypt integrity check failed", "Preauthentication failed"]) {
        "the KDC has another key for this principal than the keytab: export the keytab again"
    } else if has_keytab
        && says(&["No credentials cache found", "not found in keytab", "No key table entry", "Bad format in keytab"])
    {
        "kerberos_keytab has no key for kerberos_principal: `klist -k` lists the principals that it has"
    } else if says(&["GSS initiate failed"]) {
        "the log of the NameNode has the reason: often its clock and that of this host differ"
    } else {
        LOGIN_ADVICE
    }
}

/// A message without the stack trace below it.
fn first_line(message: &str) -> &str {
    let line = message.lines().next().unwrap_or_default().trim();
    line.split_once("\\n\\tat ").map_or(line, |(line, _)| line)
}

/// Shortens hdfs-native's dump of the DataNodes it tried to their addresses.
fn datanodes(message: &str) -> String {
    let what = message.split_once(": [").map_or(message, |(what, _)| what);
    let show = |node: &DatanodeId| format!("{}:{} ({})", node.ip_addr, node.xfer_port, node.host_name);
    let found: Vec<String> = failed_datanodes(message).iter().flatten().map(show).collect();
    if found.is_empty() { first_line(message).to_owned() } else { format!("{what}: {}", found.join(", ")) }
}

/// The DataNodes that hdfs-native tried for a block; `None` if the message does not list them.
pub(super) fn failed_datanodes(message: &str) -> Option<Vec<DatanodeId>> {
    let quoted = |record: &str, field: &str| -> Option<String> {
        let rest = record.split_once(field)?.1;
        Some(rest.trim_start_matches('"').chars().take_while(|c| !matches!(c, '"' | ',' | ' ' | '}')).collect())
    };
    let node = |record: &str| {
        Some(DatanodeId {
            ip_addr: quoted(record, "ip_addr: ")?,
            host_name: quoted(record, "host_name: ")?,
            xfer_port: quoted(record, "xfer_port: ")?.parse().ok()?,
        })
    };
    message.split_once(": [")?.1.split("DatanodeIdProto {").skip(1).map(node).collect()
}

#[cfg(test)]
mod tests {
    use super::super::settings::Settings;
    use super::*;
    use std::collections::BTreeMap;

    fn cluster(location: &str) -> ClusterSettings {
        Settings::parse(location, &BTreeMap::new(), BTreeMap::new()).unwrap().cluster
    }

    fn rpc(class: &str, message: &str) -> HdfsError {
        HdfsError::RPCError(format!("org.apache.hadoop.x.{class}"), format!("{message}\n\tat java.Stack(Trace)"))
    }

    fn io(kind: io::ErrorKind, text: &str) -> HdfsError {
        HdfsError::IOError(io::Error::new(kind, text.to_owned()))
    }

    #[test]
    fn each_failure_has_the_right_kind_and_advice() {
        use ErrorKind::{
            AlreadyExists, Corrupt, Denied, Invalid, NoSpace, NotFound, NotSupported, Timeout, Unavailable,
        };
        let full = "File /x could only be written to 0 of the 1 minReplication nodes. There are 3 datanode(s) running";
        let none = "File /x could only be written to 0 of the 1 minReplication nodes. There are 0 datanode(s) running";
        for (error, kind, says) in [
            (rpc("StandbyException", "Operation category READ"), Unavailable, "no NameNode of"),
            (rpc("SafeModeException", "Cannot create"), Unavailable, "-safemode get"),
            (rpc("RetriableException", "org.apache.SafeModeException: x"), Unavailable, "safe mode"),
            (rpc("AccessControlException", "Permission denied: user=bob"), Denied, "property username"),
            (rpc("AccessControlException", "SIMPLE authentication is not enabled."), Denied, "requires Kerberos"),
            (rpc("FileNotFoundException", "File does not exist"), NotFound, "h:1"),
            (rpc("ParentNotDirectoryException", "/a (is not a directory)"), NotFound, "/a"),
            (rpc("FSLimitException$PathComponentTooLongException", "too long"), Invalid, "too long"),
            (rpc("DSQuotaExceededException", "The DiskSpace quota of /q"), NoSpace, "raise the quota"),
            (rpc("NSQuotaExceededException", "The NameSpace quota of /q"), NoSpace, "raise the quota"),
            (rpc("InvalidPathException", "Invalid path name"), Invalid, "Invalid path"),
            (rpc("RemoteException", full), NoSpace, "room for a block"),
            (rpc("RemoteException", none), Unavailable, "no live DataNode"),
            (rpc("NotReplicatedYetException", "Not replicated yet: /x"), Unavailable, "late to report"),
            (rpc("NewException", "whatever"), Unavailable, "NewException: whatever"),
            (io(io::ErrorKind::ConnectionRefused, "refused"), Unavailable, "h:1: refused; nothing listens"),
            (io(io::ErrorKind::ConnectionAborted, "RPC listener"), Unavailable, "closed the connection"),
            (io(io::ErrorKind::TimedOut, "late"), Timeout, "late"),
            (io(io::ErrorKind::Other, "failed to lookup address information"), Unavailable, "unknown host"),
            (HdfsError::AlreadyExists("/x".to_owned()), AlreadyExists, "/x"),
            (HdfsError::ChecksumError, Corrupt, "checksum"),
            (HdfsError::UnsupportedFeature("y".to_owned()), NotSupported, "y"),
            (HdfsError::NoSASLMechanism, Denied, "kerberos_keytab"),
            (HdfsError::SASLError("Cannot contact any KDC".to_owned()), Unavailable, "KDC"),
            (HdfsError::SASLError("Clock skew too great".to_owned()), Denied, "set the clocks"),
            (HdfsError::SASLError("The referenced credentials have expired".to_owned()), Denied, "renew it with kinit"),
            (rpc("SaslException", "GSS initiate failed"), Denied, "log of the NameNode"),
        ] {
            let error = convert("put hdfs://h:1/x", &cluster("hdfs://h:1/"), error);
            assert_eq!(error.kind(), kind, "{error}");
            assert!(error.message().contains(says) && error.details().starts_with("put hdfs://h:1/x: "), "{error}");
            assert!(!error.message().contains("java.Stack"), "{error}");
        }
    }

    #[test]
    fn a_possible_nameservice_gets_nameservice_advice() {
        let error =
            convert("look", &cluster("hdfs://ns/"), io(io::ErrorKind::Other, "failed to lookup address information"));
        assert!(error.message().contains("dfs.nameservices"), "{error}");
    }

    #[test]
    fn datanodes_are_named_by_address() {
        let text = "All DataNodes failed: [DatanodeInfoProto { id: DatanodeIdProto { ip_addr: \"10.0.0.7\", host_name: \
                    \"dn7.x\", datanode_uuid: \"u\", xfer_port: 9866, info_port: 1 } }]";
        let error = convert("get", &cluster("hdfs://h:1/"), HdfsError::DataTransferError(text.to_owned()));
        assert!(error.message().contains("All DataNodes failed: 10.0.0.7:9866 (dn7.x); when"), "{error}");
        assert!(blames_datanodes(&HdfsError::DataTransferError(String::new())));
        assert!(blames_datanodes(&io(io::ErrorKind::ConnectionRefused, "refused")));
        assert!(!blames_datanodes(&io(io::ErrorKind::ConnectionAborted, "RPC listener disconnected")));
    }

    #[test]
    fn a_refusal_is_no_outage_and_is_not_repeated() {
        for (class, text, is_transient, advice) in [
            ("SnapshotAccessControlException", "Modification is disallowed", false, "READ ONLY"),
            ("RangerAccessControlException", "Permission denied", false, "another user"),
            ("FSLimitException$MaxDirectoryItemsExceededException", "limit=5", false, "no more files"),
            ("IOException", "Requested replication factor of 9", false, "dfs.replication"),
            ("IOException", "1 of the 6 required nodes for RS-6-3-1024k. There are 1", true, "Too few DataNodes"),
            ("NewException", "whatever", true, "refused"),
        ] {
            let error = convert("put", &cluster("hdfs://h:1/"), rpc(class, text));
            assert!(error.lead().unwrap().contains(advice) && error.details().contains(text), "{error}");
            assert_eq!((error.kind().is_transient(), is_retryable_write(&error)), (is_transient, false), "{error}");
        }
        assert!(is_retryable(&convert("put", &cluster("hdfs://h:1/"), rpc("StandbyException", ""))));
        assert!(is_retryable_write(&convert_write("put", &cluster("hdfs://h:1/"), rpc("LeaseExpiredException", ""))));
    }
}
