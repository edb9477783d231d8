//! A JSON Web Token issuer on the loopback interface. It implements enough of OpenID Connect for clients to discover
//! its keys.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

/// A key that signs tokens.
#[derive(Debug)]
pub struct Signer {
    id: String,
    key: EcdsaKeyPair,
}

impl Signer {
    /// Generates a key with this id.
    ///
    /// # Errors
    /// If the random number generator fails.
    pub fn new(id: &str) -> io::Result<Self> {
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let random = SystemRandom::new();
        let drawn = EcdsaKeyPair::generate_pkcs8(algorithm, &random).ok();
        let key = drawn.and_then(|drawn| EcdsaKeyPair::from_pkcs8(algorithm, drawn.as_ref(), &random).ok());
        Ok(Self { id: id.to_owned(), key: key.ok_or_else(|| io::Error::other("could not draw a key"))? })
    }

    /// Returns a JSON Web Key Set that contains only this key.
    pub fn keys(&self) -> Value {
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        let x = URL_SAFE_NO_PAD.encode(x);
        let y = URL_SAFE_NO_PAD.encode(y);
        json!({ "keys": [{ "kty": "EC", "crv": "P-256", "kid": self.id, "x": x, "y": y }] })
    }

    /// Returns a signed token with these claims.
    pub fn sign(&self, claims: &Value) -> String {
        self.sign_under(&json!({ "alg": "ES256", "kid": self.id }), claims)
    }

    /// Like `sign`, with a custom header.
    pub fn sign_under(&self, header: &Value, claims: &Value) -> String {
        let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes());
        format!("{signed}.{}", signature.map(|signature| URL_SAFE_NO_PAD.encode(signature)).unwrap_or_default())
    }
}

/// A token issuer that serves its discovery document and key set until it is dropped.
#[derive(Debug)]
pub struct Issuer {
    address: SocketAddr,
    keys: Option<Arc<Mutex<Value>>>,
}

impl Issuer {
    /// Starts an issuer that publishes the key of `signer`.
    ///
    /// # Errors
    /// If it cannot listen.
    pub fn start(signer: &Signer) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let keys = Arc::new(Mutex::new(signer.keys()));
        let shown = Arc::downgrade(&keys);
        let address = listener.local_addr()?;
        std::thread::spawn(move || serve(&listener, &shown));
        Ok(Self { address, keys: Some(keys) })
    }

    /// Returns the `iss` claim of its tokens.
    pub fn name(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Replaces the published key with that of `signer`.
    pub fn rotate(&self, signer: &Signer) {
        if let Some(keys) = &self.keys {
            *keys.lock().unwrap_or_else(PoisonError::into_inner) = signer.keys();
        }
    }
}

impl Drop for Issuer {
    fn drop(&mut self) {
        self.keys = None;
        let _wakes_it = TcpStream::connect(self.address);
    }
}

fn serve(listener: &TcpListener, keys: &Weak<Mutex<Value>>) {
    for stream in listener.incoming().flatten() {
        let Some(keys) = keys.upgrade() else { return };
        let keys = keys.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let _its_client_has_gone = answer(stream, keys);
    }
}

fn answer(mut stream: TcpStream, keys: Value) -> io::Result<()> {
    let head: Vec<String> =
        BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let name = format!("http://{}", stream.local_addr()?);
    let (status, body) = match head.first().and_then(|line| line.split(' ').nth(1)) {
        Some("/.well-known/openid-configuration") => {
            ("200 OK", json!({ "issuer": name, "jwks_uri": format!("{name}/keys") }))
        }
        Some("/keys") => ("200 OK", keys),
        _ => ("404 Not Found", Value::Null),
    };
    let body = body.to_string();
    write!(stream, "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len())
}
