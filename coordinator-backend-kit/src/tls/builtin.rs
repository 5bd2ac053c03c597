//! A rustls crypto provider that calls the ring crate directly.
//!
//! rustls has an equivalent provider behind its `ring` feature. But Cargo unifies features, and with
//! both `ring` and `aws_lc_rs` enabled, `ClientConfig::builder()` panics throughout the application.
//!
//! These modules only connect rustls's traits to ring's primitives and webpki's signature checks.
//! They offer the same algorithms as rustls's provider, in the same order. rustls 0.24 moves its
//! providers to separate crates, which will make them unnecessary.

mod hash;
mod key_exchange;
mod records;
mod signing;

use ring::rand::{SecureRandom as _, SystemRandom};
use rustls::crypto::tls12::PrfUsingHmac;
use rustls::crypto::tls13::HkdfUsingHmac;
use rustls::crypto::{
    CipherSuiteCommon, CryptoProvider, GetRandomFailed, KeyExchangeAlgorithm, SecureRandom,
    WebPkiSupportedAlgorithms,
};
use rustls::{
    CipherSuite as Suite, SignatureScheme as Scheme, SupportedCipherSuite, Tls12CipherSuite,
    Tls13CipherSuite,
};
use webpki::ring as verify;

use self::hash::{Algorithm, SHA256, SHA384};
use self::records::{AES_128_GCM, AES_256_GCM, Aead, CHACHA20_POLY1305};

pub(super) fn provider() -> CryptoProvider {
    let tls13 = TLS13_SUITES.iter().map(SupportedCipherSuite::Tls13);
    let tls12 = TLS12_SUITES.iter().map(SupportedCipherSuite::Tls12);
    CryptoProvider {
        cipher_suites: tls13.chain(tls12).collect(),
        kx_groups: key_exchange::groups(),
        signature_verification_algorithms: SIGNATURES,
        secure_random: &Random,
        key_provider: &signing::Keys,
    }
}

#[derive(Debug)]
struct Random;

impl SecureRandom for Random {
    fn fill(&self, buffer: &mut [u8]) -> Result<(), GetRandomFailed> {
        SystemRandom::new().fill(buffer).or(Err(GetRandomFailed))
    }
}

/// A hash function, with the key derivation function that each TLS version builds on it.
struct Hashing {
    hash: &'static Algorithm,
    hkdf: HkdfUsingHmac<'static>,
    prf: PrfUsingHmac<'static>,
}

impl Hashing {
    const fn new(hash: &'static Algorithm) -> Self {
        Self { hash, hkdf: HkdfUsingHmac(hash), prf: PrfUsingHmac(hash) }
    }

    const fn common(&self, suite: Suite, aead: &Aead) -> CipherSuiteCommon {
        CipherSuiteCommon {
            suite,
            hash_provider: self.hash,
            confidentiality_limit: aead.records_per_key,
        }
    }

    const fn tls13(&'static self, suite: Suite, aead: &'static Aead) -> Tls13CipherSuite {
        Tls13CipherSuite {
            common: self.common(suite, aead),
            hkdf_provider: &self.hkdf,
            aead_alg: aead,
            quic: None,
        }
    }

    const fn tls12(
        &'static self,
        suite: Suite,
        sign: &'static [Scheme],
        aead: &'static Aead,
    ) -> Tls12CipherSuite {
        Tls12CipherSuite {
            common: self.common(suite, aead),
            prf_provider: &self.prf,
            kx: KeyExchangeAlgorithm::ECDHE,
            sign,
            aead_alg: aead,
        }
    }
}

static WITH_SHA256: Hashing = Hashing::new(&SHA256);
static WITH_SHA384: Hashing = Hashing::new(&SHA384);

static TLS13_SUITES: [Tls13CipherSuite; 3] = [
    WITH_SHA384.tls13(Suite::TLS13_AES_256_GCM_SHA384, &AES_256_GCM),
    WITH_SHA256.tls13(Suite::TLS13_AES_128_GCM_SHA256, &AES_128_GCM),
    WITH_SHA256.tls13(Suite::TLS13_CHACHA20_POLY1305_SHA256, &CHACHA20_POLY1305),
];

#[rustfmt::skip]
static TLS12_SUITES: [Tls12CipherSuite; 6] = [
    WITH_SHA384.tls12(Suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, ECDSA, &AES_256_GCM),
    WITH_SHA256.tls12(Suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, ECDSA, &AES_128_GCM),
    WITH_SHA256.tls12(Suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, ECDSA, &CHACHA20_POLY1305),
    WITH_SHA384.tls12(Suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, RSA, &AES_256_GCM),
    WITH_SHA256.tls12(Suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, RSA, &AES_128_GCM),
    WITH_SHA256.tls12(Suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, RSA, &CHACHA20_POLY1305),
];

const ECDSA: &[Scheme] =
    &[Scheme::ED25519, Scheme::ECDSA_NISTP384_SHA384, Scheme::ECDSA_NISTP256_SHA256];

const RSA: &[Scheme] = &[
    Scheme::RSA_PSS_SHA512,
    Scheme::RSA_PSS_SHA384,
    Scheme::RSA_PSS_SHA256,
    Scheme::RSA_PKCS1_SHA512,
    Scheme::RSA_PKCS1_SHA384,
    Scheme::RSA_PKCS1_SHA256,
];

/// In `mapping`, TLS 1.3 uses only a scheme's first algorithm, because its schemes fix the curve.
#[rustfmt::skip]
static SIGNATURES: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: webpki::ALL_VERIFICATION_ALGS,
    mapping: &[
        (Scheme::ECDSA_NISTP384_SHA384, &[verify::ECDSA_P384_SHA384, verify::ECDSA_P256_SHA384]),
        (Scheme::ECDSA_NISTP256_SHA256, &[verify::ECDSA_P256_SHA256, verify::ECDSA_P384_SHA256]),
        (Scheme::ED25519, &[verify::ED25519]),
        (Scheme::RSA_PSS_SHA512, &[verify::RSA_PSS_2048_8192_SHA512_LEGACY_KEY]),
        (Scheme::RSA_PSS_SHA384, &[verify::RSA_PSS_2048_8192_SHA384_LEGACY_KEY]),
        (Scheme::RSA_PSS_SHA256, &[verify::RSA_PSS_2048_8192_SHA256_LEGACY_KEY]),
        (Scheme::RSA_PKCS1_SHA512, &[verify::RSA_PKCS1_2048_8192_SHA512]),
        (Scheme::RSA_PKCS1_SHA384, &[verify::RSA_PKCS1_2048_8192_SHA384]),
        (Scheme::RSA_PKCS1_SHA256, &[verify::RSA_PKCS1_2048_8192_SHA256]),
    ],
};
