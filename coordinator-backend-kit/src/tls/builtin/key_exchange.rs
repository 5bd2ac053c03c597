//! Ephemeral elliptic-curve Diffie-Hellman.

use ring::agreement::{self, EphemeralPrivateKey, PublicKey, UnparsedPublicKey};
use ring::rand::SystemRandom;
use rustls::crypto::{ActiveKeyExchange, GetRandomFailed, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved};

#[derive(Debug)]
struct Group {
    name: NamedGroup,
    algorithm: &'static agreement::Algorithm,
}

static GROUPS: [Group; 3] = [
    Group { name: NamedGroup::X25519, algorithm: &agreement::X25519 },
    Group { name: NamedGroup::secp256r1, algorithm: &agreement::ECDH_P256 },
    Group { name: NamedGroup::secp384r1, algorithm: &agreement::ECDH_P384 },
];

pub(super) fn groups() -> Vec<&'static dyn SupportedKxGroup> {
    GROUPS.iter().map(|group| group as &dyn SupportedKxGroup).collect()
}

impl SupportedKxGroup for Group {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let private = EphemeralPrivateKey::generate(self.algorithm, &SystemRandom::new())
            .or(Err(GetRandomFailed))?;
        Ok(Box::new(Exchange {
            group: self.name,
            public: private.compute_public_key().or(Err(GetRandomFailed))?,
            private,
        }))
    }

    fn name(&self) -> NamedGroup {
        self.name
    }
}

struct Exchange {
    group: NamedGroup,
    private: EphemeralPrivateKey,
    public: PublicKey,
}

impl ActiveKeyExchange for Exchange {
    /// ring validates the peer's key, and rejects compressed points and an all-zero secret.
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let peer = UnparsedPublicKey::new(self.private.algorithm(), peer);
        agreement::agree_ephemeral(self.private, &peer, |secret| SharedSecret::from(secret))
            .map_err(|_| PeerMisbehaved::InvalidKeyShare.into())
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_ref()
    }

    fn group(&self) -> NamedGroup {
        self.group
    }
}
