//! The S3 server that `tests/run` provides.

use coffer_stdx::testing;

#[derive(Debug, Clone)]
pub struct S3 {
    /// The server's URL, `http://host:port`.
    pub endpoint: String,
    /// A general-purpose bucket.
    pub bucket: String,
    /// A bucket with a quota of 1 MiB.
    pub full_bucket: String,
    pub key: String,
    pub secret: String,
}

impl S3 {
    /// The server, or `None` after reporting the named test as skipped.
    pub fn of(test: &str) -> Option<S3> {
        let endpoint = testing::server("COFFER_TEST_S3", test)?;
        let variable = |name: &str| testing::server_variable(&format!("COFFER_TEST_S3_{name}")).unwrap_or_default();
        let (bucket, full_bucket) = (variable("BUCKET"), variable("FULL_BUCKET"));
        Some(S3 { endpoint, bucket, full_bucket, key: variable("KEY"), secret: variable("SECRET") })
    }

    /// CREATE REPOSITORY for `r` on this server. `access` is `S3` or `BROKER b`; `place` is `bucket/prefix`.
    pub fn create_repository(&self, access: &str, place: &str) -> String {
        format!(
            "CREATE REPOSITORY r WITH {access} ON LOCATION \"s3://{place}\" PROPERTIES (\
             \"s3.endpoint\" = \"{}\", \"s3.region\" = \"us-east-1\", \"s3.access_key\" = \"{}\", \
             \"s3.secret_key\" = \"{}\", \"use_path_style\" = \"true\")",
            self.endpoint, self.key, self.secret
        )
    }

    /// A `bucket/prefix` for one test. The prefix is the process id, which tests share, so each needs its own `suffix`.
    pub fn place(&self, bucket: &str, suffix: &str) -> String {
        format!("{bucket}/{}{suffix}", std::process::id())
    }
}
