//! The options that say which cluster to connect to, and as whom.

use crate::profile::Profile;
use crate::sql::Login;
use crate::url;
use clap::Args;
use coffer_stdx::Result;
use std::path::PathBuf;

const LOCAL_FRONTEND: &str = "127.0.0.1:9030";

/// The account at a server whose address has its own option.
#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// User with the ADMIN privilege. Default: root.
    #[arg(long)]
    user: Option<String>,
    /// The user's password.
    #[arg(long, env = "COFFER_PASSWORD", hide_env_values = true, default_value = "")]
    password: String,
    /// Connect over TLS and trust this CA certificate (ca.pem from `cofferctl certs`).
    #[arg(long)]
    ca: Option<PathBuf>,
}

impl LoginArgs {
    pub(crate) fn at(&self, address: &str) -> Result<Login> {
        Ok(Login {
            ca: self.ca.clone(),
            ..url::parse(address, self.user.as_deref().unwrap_or("root"), &self.password)?
        })
    }
}

#[derive(Debug, Args)]
pub(crate) struct ProfileArgs {
    /// A section of ~/.config/coffer/cofferctl.toml, with the keys mysql, user, ca and confirm.
    #[arg(long, env = "COFFER_PROFILE", value_name = "NAME")]
    profile: Option<String>,
}

impl ProfileArgs {
    pub(crate) fn load(&self) -> Result<Profile> {
        Profile::load(self.profile.as_deref())
    }
}

/// A Coffer cluster. An option comes before the profile, and that before the environment.
#[derive(Debug, Args)]
pub(crate) struct ClusterArgs {
    /// Frontends to try in turn: host[:port],... or mysql://user[:password]@host[:port],... Default: the profile's, COFFER_MYSQL
    /// or 127.0.0.1:9030. COFFER_USER and COFFER_CA are the defaults of --user and --ca in the same way.
    #[arg(long)]
    mysql: Option<String>,
    #[command(flatten)]
    login: LoginArgs,
    #[command(flatten)]
    pub(crate) profile: ProfileArgs,
}

impl ClusterArgs {
    pub(crate) fn login(&self) -> Result<Login> {
        self.login_at(self.address()?.as_deref().unwrap_or(LOCAL_FRONTEND))
    }

    /// `None` if nothing names a cluster.
    pub(crate) fn address(&self) -> Result<Option<String>> {
        Ok(self.mysql.clone().or(self.profile.load()?.mysql).or_else(|| variable("COFFER_MYSQL")))
    }

    pub(crate) fn login_at(&self, addresses: &str) -> Result<Login> {
        let (profile, LoginArgs { user, password, ca }) = (self.profile.load()?, &self.login);
        let user = user.clone().or(profile.user).or_else(|| variable("COFFER_USER"));
        let ca = ca.clone().or(profile.ca).or_else(|| variable("COFFER_CA").map(PathBuf::from));
        Ok(Login { ca, ..url::parse_list(addresses, user.as_deref().unwrap_or("root"), password)? })
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
