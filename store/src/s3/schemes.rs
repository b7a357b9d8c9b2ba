//! The location schemes served over the S3 protocol, and the host names of their providers.

/// Location schemes that are served over the S3 protocol.
pub const SCHEMES: &[&str] = &["s3", "s3a", "s3n", "bos", "oss", "cos", "cosn", "obs", "gs", "tos", "ks3"];

/// The text before and after the region in a provider's host names.
fn host_pattern(scheme: &str) -> Option<(&'static str, &'static str)> {
    match scheme {
        "oss" => Some(("oss-", ".aliyuncs.com")),
        "cos" | "cosn" => Some(("cos.", ".myqcloud.com")),
        "obs" => Some(("obs.", ".myhuaweicloud.com")),
        "tos" => Some(("tos-s3-", ".volces.com")),
        _ => None,
    }
}

/// The host to use when no endpoint is given, if the scheme and the region determine one.
pub(super) fn default_host(scheme: &str, region: Option<&str>) -> Option<String> {
    if scheme == "gs" {
        return Some("storage.googleapis.com".to_owned());
    }
    let (before, after) = host_pattern(scheme)?;
    // Alibaba writes its regions both as `cn-beijing` and as `oss-cn-beijing`.
    Some(format!("{before}{}{after}", region?.trim_start_matches(before)))
}

/// The region in a host such as `s3.eu-west-1.amazonaws.com`.
pub(super) fn region_in(scheme: &str, host: &str) -> Option<String> {
    let general = [("s3.", ".amazonaws.com"), ("s3.", ".amazonaws.com.cn"), ("s3.", ".bcebos.com")];
    let mut patterns = general.into_iter().chain(host_pattern(scheme));
    let region = patterns.find_map(|(before, after)| host.strip_prefix(before)?.strip_suffix(after))?;
    (!region.is_empty() && !region.contains('.')).then(|| region.trim_end_matches("-internal").to_owned())
}
