//! Proxies, roles and AWS profiles. These depend on the environment, so each request runs in a child process.

use super::*;

const KEYS: &str = "s3.access_key=source s3.secret_key=hunter2";
const ROLE: &str = "s3.role_arn=arn:aws:iam::1:role/backup s3.external_id=tenant7";

/// Starts a mock server that sends `answers` in order. Returns its URL and the requests that it records.
async fn server(answers: Vec<String>) -> Result<(String, Requests)> {
    let (spec, requests) = start_mock_server(answers, &[]).await?;
    Ok((spec.properties["s3.endpoint"].clone(), requests))
}

fn ok(body: &str) -> String {
    answer("200 OK", "", body)
}

/// Sends one HEAD from a child process with a clean environment plus `variables`. Returns the child's output.
async fn stat(endpoint: &str, properties: &str, variables: &[(&str, &str)]) -> Result<String> {
    let home = tempfile::tempdir()?;
    let mut command = tokio::process::Command::new(std::env::current_exe()?);
    command.args(["--exact", "s3_faults::environment::child", "--ignored", "--nocapture"]).env_clear();
    command.env("HOME", home.path()).env("PATH", "/usr/bin:/bin").env("AWS_EC2_METADATA_DISABLED", "true");
    command.env("PROPERTIES", format!("s3.endpoint={endpoint} use_path_style=true {properties}"));
    let output = command.envs(variables.iter().copied()).output().await?;
    assert!(output.status.success(), "{output:?}");
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[tokio::test]
#[ignore = "started by the other tests, in a process of its own"]
#[allow(clippy::print_stdout, reason = "the parent reads it")]
async fn child() -> Result<()> {
    let text = std::env::var("PROPERTIES").unwrap();
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    let properties = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let spec = StorageSpec { location: "s3://bucket".to_owned(), properties, ..StorageSpec::default() };
    let outcome = S3Store::open(&spec, &Budget::new(1 << 20))?.stat("a").await.map(drop);
    println!("{outcome:?}");
    Ok(())
}

#[tokio::test]
async fn https_is_tunnelled_through_the_proxy() -> Result<()> {
    let (proxy, requests) = server(vec![answer("403 Forbidden", "", "")]).await?;
    let (s3, _) = server(vec![ok("")]).await?;
    let proxy = proxy.replace("://", "://user:hunter2@");
    let outcome = stat(&s3.replace("http:", "https:"), KEYS, &[("HTTPS_PROXY", proxy.as_str())]).await?;
    assert!(outcome.contains("HTTPS_PROXY is set") && !outcome.contains("hunter2"), "{outcome}");
    assert!(requests.lock().unwrap()[0].starts_with(&s3.replace("http://", "connect ")));
    Ok(())
}

#[tokio::test]
async fn no_proxy_exempts_a_host() -> Result<()> {
    for (exempt, wanted) in [("", (1, 0)), ("127.0.0.1", (0, 1))] {
        let (proxy, proxied) = server(vec![ok("")]).await?;
        let (s3, direct) = server(vec![ok("")]).await?;
        let outcome = stat(&s3, KEYS, &[("HTTP_PROXY", proxy.as_str()), ("NO_PROXY", exempt)]).await?;
        assert_eq!((proxied.lock().unwrap().len(), direct.lock().unwrap().len()), wanted, "{outcome}");
    }
    Ok(())
}

#[tokio::test]
async fn container_credentials_bypass_the_proxy() -> Result<()> {
    let keys = r#"{"AccessKeyId":"task","SecretAccessKey":"s","Token":"t","Expiration":"2099-01-01T00:00:00Z"}"#;
    let (agent, _) = server(vec![ok(keys)]).await?;
    let (proxy, requests) = server(vec![ok("")]).await?;
    let (s3, _) = server(vec![ok("")]).await?;
    let variables = [("HTTP_PROXY", proxy.as_str()), ("AWS_CONTAINER_CREDENTIALS_FULL_URI", agent.as_str())];
    let outcome = stat(&s3, "", &variables).await?;
    assert!(outcome.contains("Ok(())"), "{outcome}");
    assert!(requests.lock().unwrap()[0].contains("credential=task/"));
    Ok(())
}

#[tokio::test]
async fn requests_are_signed_as_the_assumed_role() -> Result<()> {
    let assumed = "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>assumed</AccessKeyId>\
                   <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
                   <Expiration>2099-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>";
    let (url, requests) = server(vec![ok(assumed), ok("")]).await?;
    let outcome = stat(&url, &format!("{KEYS} {ROLE} s3.sts_endpoint={url}"), &[]).await?;
    assert!(outcome.contains("Ok(())"), "{outcome}");
    let requests = requests.lock().unwrap();
    for part in ["credential=source/", "action=assumerole", "role%2fbackup", "externalid=tenant7"] {
        assert!(requests[0].contains(part), "{part}: {}", requests[0]);
    }
    assert!(requests[1].contains("credential=assumed/"), "{}", requests[1]);
    Ok(())
}

#[tokio::test]
async fn a_refused_role_is_final_and_an_sts_outage_is_not() -> Result<()> {
    for (status, code, kind) in
        [("403 Forbidden", "AccessDenied", "kind: Denied"), ("503 Busy", "ServiceUnavailable", "kind: Unavailable")]
    {
        let body = format!("<ErrorResponse><Error><Code>{code}</Code><Message>no</Message></Error></ErrorResponse>");
        // A refusal is repeated once with reloaded credentials.
        let (url, _) = server(vec![answer(status, "", &body), answer(status, "", &body)]).await?;
        let outcome = stat(&url, &format!("{KEYS} {ROLE} s3.sts_endpoint={url}"), &[]).await?;
        assert!(outcome.contains(kind) && outcome.contains("s3.role_arn"), "{outcome}");
    }
    Ok(())
}

#[tokio::test]
async fn a_profile_may_run_a_credential_process_and_a_broken_profile_is_final() -> Result<()> {
    let (s3, requests) = server(vec![ok("")]).await?;
    let config = tempfile::NamedTempFile::new()?;
    for (profile, wanted) in [
        (r#"credential_process = echo '{"Version":1,"AccessKeyId":"process","SecretAccessKey":"s"}'"#, "Ok(())"),
        ("role_arn = r\nsource_profile = missing", "kind: Denied"),
    ] {
        std::fs::write(config.path(), format!("[default]\n{profile}\n"))?;
        let variables = [("AWS_CONFIG_FILE", config.path().to_str().unwrap()), ("AWS_ENDPOINT_URL", s3.as_str())];
        let outcome = stat(&s3, "", &variables).await?;
        assert!(outcome.contains(wanted), "{outcome}");
    }
    assert!(requests.lock().unwrap()[0].contains("credential=process/"));
    Ok(())
}
