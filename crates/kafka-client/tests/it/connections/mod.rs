//! Client properties, logins and producer retries, against a scripted broker and against a real one.

mod fake_broker;
mod logins;
mod producer;
mod properties;
mod real_broker;

#[cfg(test)]
fn config(bootstrap: &str, properties: &[(&str, &str)]) -> weir_types::Result<weir_kafka_client::Config> {
    let servers = [("bootstrap.servers", bootstrap)];
    let all = servers.iter().chain(properties).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    weir_kafka_client::Config::from_properties(&all.collect())
}
