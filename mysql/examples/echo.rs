//! Runs the tests' toy server for use with any client: `cargo run -p coffer-mysql --example echo`, then `mysql
//! --protocol=tcp -h 127.0.0.1 -P 9931 -u root`. Port 9931 offers mysql_native_password, and 9932
//! caching_sha2_password.

#[allow(dead_code, reason = "shared with the tests")]
#[path = "../tests/integration/toy/mod.rs"]
mod toy;

use coffer_mysql::Plugin;

#[tokio::main]
async fn main() -> std::io::Result<()> {
    toy::listen(9931, Plugin::Native).await?;
    toy::listen(9932, Plugin::CachingSha2).await?;
    std::future::pending().await
}
