//! Renewal of AWS credentials, with made-up keys and a mock of STS on the loopback interface.

use std::fs;
use std::net::TcpListener;
use std::process::Stdio;

use redrive_testkit::process::Process;
use redrive_testkit::server::{Server, answer};
use url::form_urlencoded;

use crate::cli::{file, redrive};
use crate::handlers::place::until;

fn parameter(form: &[u8], name: &str) -> String {
    let found = form_urlencoded::parse(form).find(|(key, _)| key == name);
    found.unwrap().1.into_owned()
}

/// Issues expired credentials, which are renewed as soon as possible.
async fn sts() -> Server {
    Server::start(|request| async move {
        let action = parameter(&request.body, "Action");
        let body = format!(
            "<{action}Response><{action}Result><Credentials><AccessKeyId>made-up</AccessKeyId>\
             <SecretAccessKey>made-up</SecretAccessKey><SessionToken>made-up</SessionToken>\
             <Expiration>2020-01-01T00:00:00Z</Expiration></Credentials></{action}Result></{action}Response>"
        );
        answer(200, &[], body.as_bytes())
    })
    .await
}

/// Runs a process with a web identity and this default profile. Returns the role and the session
/// name, which must be the same in its first two requests.
async fn session(profile: &str, variables: &[(&str, &str)]) -> [String; 2] {
    let sts = sts().await;
    let broker = TcpListener::bind("127.0.0.1:0").unwrap();
    let (home, topology) = file(&format!(
        "edition = 2\napp = 'shop'\nhttp.listen = '127.0.0.1:0'\nkafka.bootstrap = '{}'\n\
         kafka.properties = {{ 'security.protocol' = 'SASL_SSL', 'sasl.mechanism' = 'AWS_MSK_IAM' }}\n\
         [pipeline.p]\nsource = 'in'\nstart = 'latest'\nhandler.passthrough = {{}}\nretry.tiers = []",
        broker.local_addr().unwrap()
    ));
    let token = home.path().join("token");
    let config = home.path().join("config");
    fs::write(&token, "made-up").unwrap();
    fs::write(&config, format!("[default]\n{profile}")).unwrap();
    let mut command = redrive(&["run", "-f"]);
    command
        .arg(topology)
        .env_clear()
        .env("HOME", home.path())
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env("AWS_ENDPOINT_URL_STS", sts.url.replace("/pay?a=1", ""))
        .env("AWS_REGION", "eu-west-1")
        .env("AWS_CONFIG_FILE", config)
        .env("AWS_WEB_IDENTITY_TOKEN_FILE", token)
        .env("AWS_ROLE_ARN", "pod-role")
        .envs(variables.iter().copied())
        .stderr(Stdio::null());
    let _process = Process::spawn(&mut command).unwrap();
    until("the credentials are renewed", async || sts.seen().len() > 1).await;
    let [first, second] = [0, 1].map(|index| {
        ["RoleArn", "RoleSessionName"].map(|name| parameter(&sts.seen()[index].body, name))
    });
    assert_eq!(first, second);
    first
}

#[tokio::test]
async fn renewed_credentials_keep_their_role_session_name() {
    let role = "role_arn = own-role\nsource_profile = default\n\
                aws_access_key_id = made-up\naws_secret_access_key = made-up\n";
    let named = format!("{role}role_session_name = ada");
    let (pod, named_pod, profile, named_profile) = tokio::join!(
        session("", &[]),
        session("", &[("AWS_ROLE_SESSION_NAME", "bob")]),
        session(role, &[]),
        session(&named, &[]),
    );
    assert_eq!([&pod[0], &profile[0]], ["pod-role", "own-role"]);
    assert_eq!(
        [named_pod, named_profile],
        [["pod-role", "bob"], ["own-role", "ada"]]
    );
}
