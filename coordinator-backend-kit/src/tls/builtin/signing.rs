//! Signs handshakes with a client certificate's key.

use std::sync::Arc;

use ring::rand::SystemRandom;
use ring::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _, RsaEncoding,
    RsaKeyPair,
};
use rustls::crypto::KeyProvider;
use rustls::pki_types::{AlgorithmIdentifier, PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{Signer, SigningKey};
use rustls::{Error, SignatureAlgorithm, SignatureScheme as Scheme};
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Encode as _, Tag};

/// In order of preference.
static RSA_SCHEMES: [(Scheme, &dyn RsaEncoding); 6] = [
    (Scheme::RSA_PSS_SHA512, &signature::RSA_PSS_SHA512),
    (Scheme::RSA_PSS_SHA384, &signature::RSA_PSS_SHA384),
    (Scheme::RSA_PSS_SHA256, &signature::RSA_PSS_SHA256),
    (Scheme::RSA_PKCS1_SHA512, &signature::RSA_PKCS1_SHA512),
    (Scheme::RSA_PKCS1_SHA384, &signature::RSA_PKCS1_SHA384),
    (Scheme::RSA_PKCS1_SHA256, &signature::RSA_PKCS1_SHA256),
];

static CURVES: [Curve; 2] = [
    Curve {
        id: alg_id::ECDSA_P256,
        scheme: Scheme::ECDSA_NISTP256_SHA256,
        algorithm: &signature::ECDSA_P256_SHA256_ASN1_SIGNING,
    },
    Curve {
        id: alg_id::ECDSA_P384,
        scheme: Scheme::ECDSA_NISTP384_SHA384,
        algorithm: &signature::ECDSA_P384_SHA384_ASN1_SIGNING,
    },
];

#[derive(Debug)]
struct Curve {
    id: AlgorithmIdentifier,
    scheme: Scheme,
    algorithm: &'static EcdsaSigningAlgorithm,
}

impl Curve {
    fn parse_pkcs8(&'static self, der: &[u8]) -> Option<Pair> {
        let pair = EcdsaKeyPair::from_pkcs8(self.algorithm, der, &SystemRandom::new()).ok()?;
        Some(Pair::Ecdsa(pair, self))
    }

    /// ring only parses PKCS #8, which wraps a SEC 1 key in a version and an algorithm.
    fn parse_sec1(&'static self, der: &[u8]) -> Option<Pair> {
        let fields = [
            encode(Tag::Integer, &[0])?,
            encode(Tag::Sequence, &self.id)?,
            encode(Tag::OctetString, der)?,
        ];
        self.parse_pkcs8(&encode(Tag::Sequence, &fields.concat())?)
    }
}

#[derive(Debug)]
pub(super) struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        let unsupported = "the private key must be a valid RSA, P-256, P-384 or Ed25519 key";
        let pair = Pair::parse(&key).ok_or_else(|| Error::General(unsupported.to_owned()))?;
        Ok(Arc::new(Key(Arc::new(pair))))
    }
}

/// ring's `Debug` output shows only the public keys.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "only used in an `Arc`")]
enum Pair {
    Rsa(RsaKeyPair),
    Ecdsa(EcdsaKeyPair, &'static Curve),
    Ed25519(Ed25519KeyPair),
}

impl Pair {
    fn parse(key: &PrivateKeyDer<'_>) -> Option<Self> {
        let der = key.secret_der();
        match key {
            PrivateKeyDer::Pkcs1(_) => RsaKeyPair::from_der(der).ok().map(Self::Rsa),
            PrivateKeyDer::Sec1(_) => CURVES.iter().find_map(|curve| curve.parse_sec1(der)),
            PrivateKeyDer::Pkcs8(_) => {
                let rsa = RsaKeyPair::from_pkcs8(der).ok().map(Self::Rsa);
                // OpenSSL omits the public key, which the checked constructor requires.
                let ed25519 = || Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).ok();
                rsa.or_else(|| CURVES.iter().find_map(|curve| curve.parse_pkcs8(der)))
                    .or_else(|| ed25519().map(Self::Ed25519))
            }
            _ => None,
        }
    }

    fn sign(&self, scheme: Scheme, message: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match self {
            Self::Rsa(pair) => {
                let (_, padding) =
                    RSA_SCHEMES.iter().find(|(candidate, _)| *candidate == scheme)?;
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(*padding, &random, message, &mut signature).ok()?;
                Some(signature)
            }
            Self::Ecdsa(pair, _) => Some(pair.sign(&random, message).ok()?.as_ref().to_vec()),
            Self::Ed25519(pair) => Some(pair.sign(message).as_ref().to_vec()),
        }
    }
}

#[derive(Debug)]
struct Key(Arc<Pair>);

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[Scheme]) -> Option<Box<dyn Signer>> {
        let supported = match &*self.0 {
            Pair::Rsa(_) => RSA_SCHEMES.iter().map(|(scheme, _)| *scheme).collect(),
            Pair::Ecdsa(_, curve) => vec![curve.scheme],
            Pair::Ed25519(_) => vec![Scheme::ED25519],
        };
        let scheme = supported.into_iter().find(|scheme| offered.contains(scheme))?;
        Some(Box::new(KeyWithScheme { pair: self.0.clone(), scheme }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let (algorithm, key) = match &*self.0 {
            Pair::Rsa(pair) => (alg_id::RSA_ENCRYPTION, pair.public_key().as_ref()),
            Pair::Ecdsa(pair, curve) => (curve.id, pair.public_key().as_ref()),
            Pair::Ed25519(pair) => (alg_id::ED25519, pair.public_key().as_ref()),
        };
        // A bit string starts with its number of unused bits.
        let fields =
            [encode(Tag::Sequence, &algorithm)?, encode(Tag::BitString, &[&[0], key].concat())?];
        encode(Tag::Sequence, &fields.concat()).map(Into::into)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        match &*self.0 {
            Pair::Rsa(_) => SignatureAlgorithm::RSA,
            Pair::Ecdsa(..) => SignatureAlgorithm::ECDSA,
            Pair::Ed25519(_) => SignatureAlgorithm::ED25519,
        }
    }
}

#[derive(Debug)]
struct KeyWithScheme {
    pair: Arc<Pair>,
    scheme: Scheme,
}

impl Signer for KeyWithScheme {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.pair
            .sign(self.scheme, message)
            .ok_or_else(|| Error::General("cannot sign with the private key".to_owned()))
    }

    fn scheme(&self) -> Scheme {
        self.scheme
    }
}

/// Encodes a DER value.
fn encode(tag: Tag, value: &[u8]) -> Option<Vec<u8>> {
    AnyRef::new(tag, value).ok()?.to_der().ok()
}
