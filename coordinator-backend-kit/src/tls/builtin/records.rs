//! Record encryption for TLS 1.3 (RFC 8446, section 5.2) and TLS 1.2 (RFCs 5288 and 7905).

use ring::aead::{self, Aad, LessSafeKey, UnboundKey};
use rustls::crypto::cipher::{
    AeadKey, InboundOpaqueMessage, InboundPlainMessage, Iv, KeyBlockShape, MessageDecrypter,
    MessageEncrypter, NONCE_LEN, Nonce, OutboundOpaqueMessage, OutboundPlainMessage,
    PrefixedPayload, Tls12AeadAlgorithm, Tls13AeadAlgorithm, UnsupportedOperationError,
    make_tls12_aad, make_tls13_aad,
};
use rustls::{ConnectionTrafficSecrets, ContentType, Error, ProtocolVersion};

const TAG_BYTES: usize = 16;
const MAX_PLAINTEXT_BYTES: usize = 1 << 14;

pub(super) struct Aead {
    algorithm: &'static aead::Algorithm,
    /// How many bytes at the end of the nonce a TLS 1.2 record carries.
    explicit_nonce_bytes: usize,
    /// How many records one key may encrypt (RFC 8446, section 5.5).
    pub(super) records_per_key: u64,
}

pub(super) static AES_128_GCM: Aead = Aead::gcm(&aead::AES_128_GCM);
pub(super) static AES_256_GCM: Aead = Aead::gcm(&aead::AES_256_GCM);
pub(super) static CHACHA20_POLY1305: Aead = Aead {
    algorithm: &aead::CHACHA20_POLY1305,
    explicit_nonce_bytes: 0,
    records_per_key: u64::MAX,
};

impl Aead {
    const fn gcm(algorithm: &'static aead::Algorithm) -> Self {
        Self { algorithm, explicit_nonce_bytes: 8, records_per_key: 1 << 24 }
    }

    #[expect(clippy::expect_used, reason = "rustls derives the length we ask for")]
    fn key(&self, key: &AeadKey) -> LessSafeKey {
        let key = UnboundKey::new(self.algorithm, key.as_ref())
            .expect("the key has the algorithm's length");
        LessSafeKey::new(key)
    }

    fn tls12(&self, key: &AeadKey, fixed: &[u8], explicit: &[u8]) -> Box<Tls12> {
        let mut iv = [0; NONCE_LEN];
        for (byte, given) in iv.iter_mut().zip(fixed.iter().chain(explicit)) {
            *byte = *given;
        }
        Box::new(Tls12 {
            key: self.key(key),
            iv: Iv::new(iv),
            explicit_nonce_bytes: self.explicit_nonce_bytes,
        })
    }
}

impl Tls13AeadAlgorithm for Aead {
    fn encrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageEncrypter> {
        Box::new(Tls13 { key: self.key(&key), iv })
    }

    fn decrypter(&self, key: AeadKey, iv: Iv) -> Box<dyn MessageDecrypter> {
        Box::new(Tls13 { key: self.key(&key), iv })
    }

    fn key_len(&self) -> usize {
        self.algorithm.key_len()
    }

    fn extract_keys(
        &self,
        _key: AeadKey,
        _iv: Iv,
    ) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        Err(UnsupportedOperationError)
    }
}

impl Tls12AeadAlgorithm for Aead {
    fn encrypter(&self, key: AeadKey, iv: &[u8], extra: &[u8]) -> Box<dyn MessageEncrypter> {
        self.tls12(&key, iv, extra)
    }

    fn decrypter(&self, key: AeadKey, iv: &[u8]) -> Box<dyn MessageDecrypter> {
        self.tls12(&key, iv, &[])
    }

    fn key_block_shape(&self) -> KeyBlockShape {
        KeyBlockShape {
            enc_key_len: self.algorithm.key_len(),
            fixed_iv_len: NONCE_LEN - self.explicit_nonce_bytes,
            explicit_nonce_len: self.explicit_nonce_bytes,
        }
    }

    fn extract_keys(
        &self,
        _key: AeadKey,
        _iv: &[u8],
        _explicit: &[u8],
    ) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        Err(UnsupportedOperationError)
    }
}

/// One direction of a TLS 1.3 connection. Sequence numbers never repeat, so neither do nonces.
struct Tls13 {
    key: LessSafeKey,
    iv: Iv,
}

impl MessageEncrypter for Tls13 {
    fn encrypt(
        &mut self,
        message: OutboundPlainMessage<'_>,
        sequence: u64,
    ) -> Result<OutboundOpaqueMessage, Error> {
        let length = self.encrypted_payload_len(message.payload.len());
        let mut record = PrefixedPayload::with_capacity(length);
        record.extend_from_chunks(&message.payload);
        record.extend_from_slice(&[message.typ.into()]);
        let nonce = Nonce::new(&self.iv, sequence).0;
        seal(&self.key, nonce, &make_tls13_aad(length), &mut record, 0)?;
        // Every TLS 1.3 record looks like TLS 1.2 application data from the outside.
        Ok(OutboundOpaqueMessage::new(
            ContentType::ApplicationData,
            ProtocolVersion::TLSv1_2,
            record,
        ))
    }

    fn encrypted_payload_len(&self, plaintext: usize) -> usize {
        plaintext + 1 + TAG_BYTES
    }
}

impl MessageDecrypter for Tls13 {
    fn decrypt<'a>(
        &mut self,
        mut message: InboundOpaqueMessage<'a>,
        sequence: u64,
    ) -> Result<InboundPlainMessage<'a>, Error> {
        let nonce = Nonce::new(&self.iv, sequence).0;
        let header = make_tls13_aad(message.payload.len());
        open(&self.key, nonce, &header, &mut message, 0)?;
        message.into_tls13_unpadded_message()
    }
}

/// One direction of a TLS 1.2 connection.
struct Tls12 {
    key: LessSafeKey,
    iv: Iv,
    explicit_nonce_bytes: usize,
}

impl MessageEncrypter for Tls12 {
    fn encrypt(
        &mut self,
        message: OutboundPlainMessage<'_>,
        sequence: u64,
    ) -> Result<OutboundOpaqueMessage, Error> {
        let kind = message.typ;
        let version = message.version;
        let length = message.payload.len();
        let explicit = self.explicit_nonce_bytes;
        let nonce = Nonce::new(&self.iv, sequence).0;
        let mut record = PrefixedPayload::with_capacity(self.encrypted_payload_len(length));
        record.extend_from_slice(&nonce[NONCE_LEN - explicit..]);
        record.extend_from_chunks(&message.payload);
        let header = make_tls12_aad(sequence, kind, version, length);
        seal(&self.key, nonce, &header, &mut record, explicit)?;
        Ok(OutboundOpaqueMessage::new(kind, version, record))
    }

    fn encrypted_payload_len(&self, plaintext: usize) -> usize {
        self.explicit_nonce_bytes + plaintext + TAG_BYTES
    }
}

impl MessageDecrypter for Tls12 {
    fn decrypt<'a>(
        &mut self,
        mut message: InboundOpaqueMessage<'a>,
        sequence: u64,
    ) -> Result<InboundPlainMessage<'a>, Error> {
        let explicit = self.explicit_nonce_bytes;
        let length =
            message.payload.len().checked_sub(explicit + TAG_BYTES).ok_or(Error::DecryptError)?;
        // The sequence number affects only the last 8 bytes, which a GCM record replaces.
        let mut nonce = Nonce::new(&self.iv, sequence).0;
        nonce[NONCE_LEN - explicit..].copy_from_slice(&message.payload[..explicit]);
        let header = make_tls12_aad(sequence, message.typ, message.version, length);
        open(&self.key, nonce, &header, &mut message, explicit)?;
        if length > MAX_PLAINTEXT_BYTES {
            return Err(Error::PeerSentOversizedRecord);
        }
        Ok(message.into_plain_message())
    }
}

/// Encrypts the record from `start` on, and appends the tag.
fn seal(
    key: &LessSafeKey,
    nonce: [u8; NONCE_LEN],
    header: &[u8],
    record: &mut PrefixedPayload,
    start: usize,
) -> Result<(), Error> {
    let nonce = aead::Nonce::assume_unique_for_key(nonce);
    let plaintext = &mut record.as_mut()[start..];
    let tag = key
        .seal_in_place_separate_tag(nonce, Aad::from(header), plaintext)
        .or(Err(Error::EncryptError))?;
    record.extend_from_slice(tag.as_ref());
    Ok(())
}

/// Authenticates the ciphertext that begins at `start`, and replaces the payload with its plaintext.
fn open(
    key: &LessSafeKey,
    nonce: [u8; NONCE_LEN],
    header: &[u8],
    message: &mut InboundOpaqueMessage<'_>,
    start: usize,
) -> Result<(), Error> {
    let nonce = aead::Nonce::assume_unique_for_key(nonce);
    let length = key
        .open_within(nonce, Aad::from(header), &mut message.payload, start..)
        .or(Err(Error::DecryptError))?
        .len();
    message.payload.truncate(length);
    Ok(())
}
