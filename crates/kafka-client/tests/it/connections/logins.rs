//! Tests the messages of OAuth and IAM logins, and how often a token is requested.

use kafka_protocol::error::ResponseError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use weir_kafka_client::config::AwsKeys;
use weir_kafka_client::{Client, OffsetAt, TopicPartition};
use weir_net::outbound::HostPolicy;
use weir_types::{Code, Result};

use crate::connections::fake_broker::FakeBroker;

/// Starts an endpoint that issues `token-1`, `token-2` and so on, and returns its URL.
async fn token_endpoint(test: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    // Tokens are cached by URL for the whole process, and another test may get the same port later.
    let url = format!("http://{}/{test}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        for number in 1_u32..=u32::MAX {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"grant_type=client_credentials") {
                request.push(stream.read_u8().await.unwrap());
            }
            let response =
                format!("HTTP/1.1 200 OK\r\n\r\n{{\"access_token\":\"token-{number}\",\"expires_in\":3600}}");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    url
}

/// Logs in with a new client.
async fn log_in(broker: &FakeBroker, url: &str, options: &str) -> Result<()> {
    let jaas = format!("OAuthBearerLoginModule required clientId=\"a\" {options};");
    let properties = [
        ("security.protocol", "sasl_plaintext"),
        ("sasl.mechanism", "oauthbearer"),
        ("sasl.oauthbearer.token.endpoint.url", url),
        ("sasl.jaas.config", &jaas),
    ];
    broker.client(&properties).topics().await.map(drop)
}

/// Returns the login messages without consecutive duplicates, because a client may open several connections.
fn logins(broker: &FakeBroker) -> Vec<String> {
    let mut logins = broker.state.lock().logins.clone();
    logins.dedup();
    logins
}

fn bearer(number: u32) -> String {
    format!("n,,\x01auth=Bearer token-{number}\x01\x01")
}

#[tokio::test]
async fn extensions_follow_the_token() {
    let broker = FakeBroker::start().await;
    let options = r#"clientSecret="b" extension_logicalCluster="one" extension_identityPoolId="two""#;
    log_in(&broker, &token_endpoint("extensions").await, options).await.unwrap();
    assert_eq!(logins(&broker), ["n,,\x01auth=Bearer token-1\x01identityPoolId=two\x01logicalCluster=one\x01\x01"]);
}

#[tokio::test]
async fn only_clients_with_the_same_credentials_share_a_token() {
    let broker = FakeBroker::start().await;
    let url = token_endpoint("shared").await;
    let (first, second) =
        tokio::join!(log_in(&broker, &url, "clientSecret=b"), log_in(&broker, &url, "clientSecret=b"));
    first.and(second).unwrap();
    log_in(&broker, &url, "clientSecret=other").await.unwrap();
    log_in(&broker, &url, "clientSecret=b").await.unwrap();
    assert_eq!(logins(&broker), [bearer(1), bearer(2), bearer(1)]);
}

#[tokio::test]
async fn a_rejected_token_is_not_used_again() {
    let broker = FakeBroker::start().await;
    let url = token_endpoint("rejected").await;
    broker.state.lock().login_errors = [ResponseError::SaslAuthenticationFailed].into();
    assert_eq!(log_in(&broker, &url, "clientSecret=b").await.unwrap_err().code, Code::FailedPrecondition);
    log_in(&broker, &url, "clientSecret=b").await.unwrap();
    assert_eq!(logins(&broker), [bearer(1), bearer(2)]);
}

#[tokio::test]
async fn an_unlisted_token_endpoint_is_denied_even_if_its_token_is_cached() {
    let broker = FakeBroker::start().await;
    let url = token_endpoint("unlisted").await;
    log_in(&broker, &url, "clientSecret=b").await.unwrap();
    let properties = [
        ("security.protocol", "sasl_plaintext"),
        ("sasl.mechanism", "oauthbearer"),
        ("sasl.oauthbearer.token.endpoint.url", &url),
        ("sasl.jaas.config", "OAuthBearerLoginModule required clientId=a clientSecret=b;"),
    ];
    let address = broker.address.to_string();
    let config =
        crate::connections::config(&address, &properties).unwrap().with_hosts(HostPolicy::parse([&*address]).unwrap());
    assert_eq!(Client::new(config).topics().await.unwrap_err().code, Code::PermissionDenied);
}

#[tokio::test]
async fn an_unlisted_advertised_broker_is_denied() {
    let broker = FakeBroker::start().await;
    let config = crate::connections::config(&format!("localhost:{}", broker.address.port()), &[]).unwrap();
    let client = Client::new(config.with_hosts(HostPolicy::parse(["localhost"]).unwrap()));
    let error = client.offsets(&[TopicPartition::new("t", 0)], OffsetAt::Earliest).await.unwrap_err();
    assert_eq!(error.code, Code::PermissionDenied, "{error}");
    assert!(error.to_string().contains("of 127.0.0.1 are not allowed"), "{error}");
}

#[tokio::test]
async fn an_iam_login_uses_its_own_keys_or_else_those_of_its_identity() {
    let broker = FakeBroker::start().await;
    let config = |keys: &str| {
        let jaas = format!("software.amazon.msk.auth.iam.IAMLoginModule required awsRegion=\"eu-west-1\" {keys};");
        let properties =
            [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "AWS_MSK_IAM"), ("sasl.jaas.config", &jaas)];
        crate::connections::config(&broker.address.to_string(), &properties)
    };
    let lent = || Ok(AwsKeys { id: "lent".to_owned(), secret: "s".to_owned(), token: Some("a/b".to_owned()) });
    for (keys, id, token) in [("awsAccessKeyId=own awsSecretAccessKey=s", "own", None), ("", "lent", Some("a/b"))] {
        Client::new(config(keys).unwrap().with_aws_identity(lent)).topics().await.unwrap();
        let message: serde_json::Value = serde_json::from_str(&logins(&broker).pop().unwrap()).unwrap();
        let day = &message["x-amz-date"].as_str().unwrap()[..8];
        assert_eq!(message["x-amz-credential"], format!("{id}/{day}/eu-west-1/kafka-cluster/aws4_request"));
        assert_eq!(message["x-amz-security-token"].as_str(), token);
        assert_eq!([&message["action"], &message["host"]], ["kafka-cluster:Connect", "127.0.0.1"]);
    }
    assert_eq!(Client::new(config("").unwrap()).topics().await.unwrap_err().code, Code::FailedPrecondition);
    assert_eq!(config("awsRoleArn=r").unwrap_err().code, Code::Unsupported);
}
