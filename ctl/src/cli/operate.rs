//! The options of `doctor` and `completion`, and the top-level examples.

use super::Output;
use super::login::ClusterArgs;
use clap::Args;
use std::path::PathBuf;

/// Shown at the end of `cofferctl --help`.
pub(super) const EXAMPLES: &str = "\
Examples:
  cofferctl doctor --mysql fe1:9030               check a cluster and suggest fixes
  cofferctl doctor                                only this machine: configuration, disks, limits
  cofferctl migrate --from mysql://root@old:9030 --to mysql://root@new:9030 \\
      --repository safe --database shop --dry-run  what would happen
  cofferctl import --from mysql://doris --to mysql://coffer --database shop --dry-run  which tables Coffer can hold
  cofferctl repository verify --location file:///mnt/backups  are the backups intact? Needs no cluster
  cofferctl native verify --location file:///mnt/doris        the same for backups of Doris or StarRocks
  cofferctl cluster up --dir /tmp/c               a small cluster on this machine
  cofferctl tour --dir /tmp/c                     load, back up, lose and restore two tables there
  cofferctl completion bash > ~/.local/share/bash-completion/completions/cofferctl

Passwords are better in the environment than in arguments: COFFER_PASSWORD, COFFER_FROM_PASSWORD, COFFER_TO_PASSWORD.
Exit codes: 0 success, 1 failed or a problem was found, 2 the request is wrong, 3 see `migrate --help` and `import --help`,
4 and 5 see `repository --help`.";

const DOCTOR: &str = "\
What is checked: whether every port answers from here, whether a frontend leads, dead or mismatched nodes, versions,
full disks, certificates (with --ca), clock skew from this machine, repositories that brokers cannot reach,
under-replicated tables, root or admin without a password where other machines can log in; and on this machine:
configuration files, certificates, data directories, space, open files.
With --ca, every port must present a certificate that this CA signed.
If no option, profile or COFFER_MYSQL names a cluster, only this machine is checked.

Exit codes: 0 no problem (there may be warnings), 1 a problem, 2 the request is wrong.

Examples:
  cofferctl doctor --mysql fe1:9030 --user root
  cofferctl doctor --mysql fe1:9030 --ca /etc/coffer/ca.pem
  cofferctl doctor --mysql fe1:9030 --output json | jq '.findings[] | select(.level == \"problem\")'";

#[derive(Debug, Args)]
#[command(after_help = DOCTOR)]
pub(crate) struct DoctorArgs {
    /// Directory of a local cluster, instead of --mysql.
    #[arg(long, conflicts_with = "mysql")]
    pub(crate) dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// A client certificate (PEM) for the gRPC ports. Default: the one in the [tls] section of
    /// this machine's configuration.
    #[arg(long, requires = "key")]
    pub(crate) cert: Option<PathBuf>,
    /// The key of --cert.
    #[arg(long, requires = "cert")]
    pub(crate) key: Option<PathBuf>,
    /// Directory with the configuration files of this machine's processes.
    #[arg(long, default_value = "/etc/coffer")]
    pub(crate) config_dir: PathBuf,
    /// Output format: a human-readable table or JSON.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
#[command(after_help = super::examples::COMPLETION)]
pub(crate) struct CompletionArgs {
    /// bash, zsh, fish, elvish or powershell.
    pub(crate) shell: clap_complete::Shell,
}
