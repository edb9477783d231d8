//! The password-based encryption schemes with which keytool and OpenSSL protect keys and certificates. Most are obsolete; they are only
//! used to read existing files.
//!
//! The functions return `Ok(None)` if the password is evidently wrong. A wrong password can also yield bytes that do not parse.

use aes::{Aes128, Aes192, Aes256};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit, StreamCipher};
use der::oid::ObjectIdentifier;
use des::{Des, TdesEde3};
use md5::{Digest, Md5};
use pkcs5::pbes2::{self, Kdf};
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use pkcs12::pbe_params::Pkcs12PbeParams;
use rc2::Rc2;
use rc4::Rc4;
use sha1::Sha1;
use x509_cert::spki::AlgorithmIdentifierOwned;

use super::StoreError;

const JKS_KEY_PROTECTOR: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.42.2.17.1.1");
const JCEKS_KEY_PROTECTOR: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.42.2.19.1");

/// Limits that keep a damaged file from occupying a thread for minutes or from exhausting memory.
const ITERATIONS_MAX: i64 = 5_000_000;
const SCRYPT_BYTES_MAX: u128 = 64 << 20;

/// Decrypts with a key and an initialization vector.
type Cipher = fn(&[u8], &[u8], &[u8]) -> Option<Vec<u8>>;

/// Decrypts data that names its algorithm as PKCS#8 and PKCS#12 do.
pub(super) fn decrypt(
    algorithm: &AlgorithmIdentifierOwned,
    ciphertext: &[u8],
    password: &str,
) -> Result<Option<Vec<u8>>, StoreError> {
    let parameters = || algorithm.parameters.as_ref().ok_or(StoreError::Malformed);
    let salt_and_iterations = || {
        let parameters: Pkcs12PbeParams = parameters()?.decode_as()?;
        check_iterations(parameters.iterations.into()).map(|()| parameters)
    };
    let pkcs12_scheme = |cipher: Cipher, key_bytes: usize| {
        let Pkcs12PbeParams { salt, iterations } = salt_and_iterations()?;
        let derive = |purpose, bytes| derive_key_utf8::<Sha1>(password, salt.as_bytes(), purpose, iterations, bytes);
        Ok(cipher(&derive(Pkcs12KeyType::EncryptionKey, key_bytes)?, &derive(Pkcs12KeyType::Iv, 8)?, ciphertext))
    };
    match algorithm.oid {
        pbes2::PBES2_OID => {
            let parameters = parameters()?.decode_as().map_err(|_| unsupported("a variant of PBES2"))?;
            decrypt_pbes2(&parameters, ciphertext, password)
        }
        pkcs12::PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC => pkcs12_scheme(decrypt_cbc::<TdesEde3>, 24),
        pkcs12::PKCS_12_PBE_WITH_SHAAND128_BIT_RC2_CBC => pkcs12_scheme(decrypt_cbc::<Rc2>, 16),
        pkcs12::PKCS_12_PBEWITH_SHAAND40_BIT_RC2_CBC => pkcs12_scheme(decrypt_cbc::<Rc2>, 5),
        pkcs12::PKCS_12_PBE_WITH_SHAAND128_BIT_RC4 => pkcs12_scheme(decrypt_rc4, 16),
        pkcs12::PKCS_12_PBE_WITH_SHAAND40_BIT_RC4 => pkcs12_scheme(decrypt_rc4, 5),
        pkcs5::pbes1::PBE_WITH_MD5_AND_DES_CBC_OID => {
            // PBKDF1 of RFC 8018.
            let Pkcs12PbeParams { salt, iterations } = salt_and_iterations()?;
            let first = Md5::new().chain_update(password).chain_update(salt.as_bytes()).finalize();
            let derived = (1..iterations).fold(first, |digest, _| Md5::digest(digest));
            Ok(decrypt_cbc::<Des>(&derived[..8], &derived[8..], ciphertext))
        }
        JKS_KEY_PROTECTOR => decrypt_jks(ciphertext, password),
        JCEKS_KEY_PROTECTOR => Err(unsupported("the key encryption of JCEKS")),
        other => Err(unsupported(&format!("the encryption algorithm {other}"))),
    }
}

fn decrypt_pbes2(
    parameters: &pbes2::Parameters,
    ciphertext: &[u8],
    password: &str,
) -> Result<Option<Vec<u8>>, StoreError> {
    match &parameters.kdf {
        Kdf::Pbkdf2(kdf) => check_iterations(kdf.iteration_count.into())?,
        Kdf::Scrypt(kdf) => {
            let blocks = u128::from(kdf.cost_parameter) * u128::from(kdf.block_size) * u128::from(kdf.parallelization);
            if 128 * blocks > SCRYPT_BYTES_MAX {
                return Err(unsupported("scrypt with more than 64 MiB"));
            }
        }
        _ => return Err(unsupported("a variant of PBES2")),
    }
    match parameters.decrypt(password, ciphertext) {
        Ok(plaintext) => Ok(Some(plaintext)),
        Err(pkcs5::Error::UnsupportedAlgorithm { oid }) => Err(unsupported(&format!("the algorithm {oid}"))),
        Err(pkcs5::Error::AlgorithmParametersInvalid { .. }) => Err(StoreError::Malformed),
        Err(_) => Ok(None),
    }
}

/// JKS stores a salt, the key XORed with a chain of SHA-1 digests that starts at the salt, and a digest of the key.
fn decrypt_jks(protected: &[u8], password: &str) -> Result<Option<Vec<u8>>, StoreError> {
    let (salt, rest) = protected.split_first_chunk::<20>().ok_or(StoreError::Malformed)?;
    let (ciphertext, checksum) = rest.split_last_chunk::<20>().ok_or(StoreError::Malformed)?;
    let password = utf16(password);
    let digest =
        |bytes: &[u8]| -> [u8; 20] { Sha1::new().chain_update(&password).chain_update(bytes).finalize().into() };
    let key_stream = std::iter::successors(Some(digest(salt)), |previous| Some(digest(previous))).flatten();
    let plaintext: Vec<u8> = ciphertext.iter().zip(key_stream).map(|(byte, mask)| byte ^ mask).collect();
    Ok((digest(&plaintext) == *checksum).then_some(plaintext))
}

/// Decrypts a key in OpenSSL's traditional format, whose header is, for example, `DEK-Info: AES-128-CBC,<hexadecimal IV>`.
pub(super) fn decrypt_openssl(
    dek_info: &str,
    ciphertext: &[u8],
    password: &str,
) -> Result<Option<Vec<u8>>, StoreError> {
    let (name, iv) = dek_info.split_once(',').ok_or(StoreError::Malformed)?;
    let (cipher, key_bytes): (Cipher, usize) = match name {
        "AES-128-CBC" => (decrypt_cbc::<Aes128>, 16),
        "AES-192-CBC" => (decrypt_cbc::<Aes192>, 24),
        "AES-256-CBC" => (decrypt_cbc::<Aes256>, 32),
        "DES-EDE3-CBC" => (decrypt_cbc::<TdesEde3>, 24),
        "DES-CBC" => (decrypt_cbc::<Des>, 8),
        _ => return Err(unsupported(&format!("the cipher {name}"))),
    };
    let byte = |at: usize| u8::from_str_radix(iv.get(at..at + 2)?, 16).ok();
    let iv: Vec<u8> = (0..iv.len()).step_by(2).map(byte).collect::<Option<_>>().ok_or(StoreError::Malformed)?;
    let salt = iv.get(..8).ok_or(StoreError::Malformed)?;
    // EVP_BytesToKey with MD5 and one iteration.
    let first = Md5::new().chain_update(password).chain_update(salt).finalize();
    let second = Md5::new().chain_update(first).chain_update(password).chain_update(salt).finalize();
    let key = [&first[..], &second[..]].concat();
    Ok(cipher(&key[..key_bytes], &iv, ciphertext))
}

fn decrypt_cbc<C: BlockCipherDecrypt + KeyInit>(key: &[u8], iv: &[u8], ciphertext: &[u8]) -> Option<Vec<u8>> {
    cbc::Decryptor::<C>::new_from_slices(key, iv).ok()?.decrypt_padded_vec::<Pkcs7>(ciphertext).ok()
}

fn decrypt_rc4(key: &[u8], _iv: &[u8], ciphertext: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = ciphertext.to_vec();
    Rc4::new_from_slice(key).ok()?.apply_keystream(&mut bytes);
    Some(bytes)
}

pub(super) fn check_iterations(iterations: i64) -> Result<(), StoreError> {
    if (1..=ITERATIONS_MAX).contains(&iterations) {
        Ok(())
    } else {
        Err(unsupported(&format!("a key derivation with {iterations} iterations")))
    }
}

/// Encodes a password as big-endian UTF-16, the form that Java hashes.
pub(super) fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn unsupported(what: &str) -> StoreError {
    StoreError::Unsupported(what.to_owned())
}
