//! Usage examples shown after the options in each command's help. A test below parses all of them.

pub(super) const CLUSTER: &str = "\
Examples:
  cofferctl cluster up --dir /tmp/c                  one frontend, three backends, one broker, on the standard ports
  cofferctl cluster up --dir /tmp/d --frontends 3 --port-base 20000
  cofferctl cluster status --dir /tmp/c --output json
  cofferctl cluster stop --dir /tmp/c                resume it with `start`
  cofferctl cluster down --dir /tmp/c --purge        deletes its data and local backups

Exit codes: 0 done, and with `status` every process is alive; 1 failed; 2 the request is wrong.";

pub(super) const TOUR: &str = "\
Examples:
  cofferctl tour --dir /tmp/c                        in a local cluster, with a repository in a directory
  cofferctl tour --mysql fe1:9030 --http fe1:8030 --broker main --location s3://bucket/tour \\
      --property s3.endpoint=https://s3.example.com --property s3.region=x \\
      --property s3.access_key=KEY --property s3.secret_key=SECRET

Exit codes: 0 every row and checksum is back, 1 failed or different, 2 the request is wrong.";

pub(super) const BENCH: &str = "\
Examples:
  cofferctl bench --help                             all benchmarks and their options";

pub(super) const SECRET: &str = "\
Examples:
  cofferctl secret new --to /etc/coffer/cluster.secret     once for a cluster; then copy the file to every machine
  cofferctl secret new --to /etc/coffer/metadata.key       once for a cluster; then copy the file to every frontend
  cofferctl secret metrics-token --of /etc/coffer/cluster.secret > /etc/prometheus/coffer.token

Each file has mode 600 and has to belong to the user of the processes: chown coffer: FILE.";

pub(super) const CERTS: &str = "\
Examples:
  cofferctl certs --dir certs --host fe1=10.0.0.1 --host be1=10.0.0.11,be1.example.com
  cofferctl certs --dir certs --host be2                   another machine, later
  cofferctl certs --dir certs --host fe1=10.0.0.1 --renew  before its certificate expires

Copy ca.pem, NAME.pem and NAME.key to each machine, owned by the service user. Keep ca.key private.";

pub(super) const COMPLETION: &str = "\
Examples:
  cofferctl completion bash > ~/.local/share/bash-completion/completions/cofferctl
  cofferctl completion zsh > ~/.zfunc/_cofferctl

The Debian packages install them.";

#[cfg(test)]
mod tests {
    use super::super::Cli;
    use clap::{CommandFactory, Parser};

    /// Extract the command lines from a help text, without their descriptions and shell syntax.
    fn commands(text: &str) -> Vec<String> {
        let whole = text.replace("\\\n      ", "");
        let commands = whole.lines().filter_map(|line| {
            let begins = line.find("cofferctl ").filter(|_| line.starts_with("  "))?;
            let command = &line[begins..];
            let ends = ["  ", " > ", " | "].iter().filter_map(|end| command.find(end)).min();
            Some(command[..ends.unwrap_or(command.len())].to_owned())
        });
        commands.collect()
    }

    #[test]
    fn every_example_parses() {
        let mut seen = 0;
        let root = Cli::command();
        for command in std::iter::once(&root).chain(root.get_subcommands()) {
            let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(command.is_hide_set() || text.contains("Examples:"), "{} has no examples", command.get_name());
            for line in commands(&text) {
                if let Err(error) = Cli::try_parse_from(line.split_whitespace()) {
                    panic!("{line}: {error}");
                }
                seen += 1;
            }
        }
        assert!(seen > 20, "{seen}");
    }
}
