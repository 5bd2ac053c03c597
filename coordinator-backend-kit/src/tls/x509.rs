//! Reads the few certificate fields (RFC 5280, section 4.1) that rustls doesn't expose.

use rustls::CertificateError;
use rustls::pki_types::UnixTime;

const BIT_STRING: u8 = 0x03;
const OID: u8 = 0x06;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
/// The encoded object identifier 2.5.29.17.
const SUBJECT_ALTERNATIVE_NAME: &[u8] = &[0x55, 0x1d, 0x11];

#[derive(Debug)]
pub(super) struct CertificateFields<'a> {
    pub(super) is_v1: bool,
    /// The bounds of the validity period, in seconds since 1970.
    not_before: i64,
    not_after: i64,
    /// The encoded `SubjectPublicKeyInfo`.
    pub(super) public_key: &'a [u8],
    pub(super) has_alternative_names: bool,
}

impl<'a> CertificateFields<'a> {
    /// Returns `None` if the certificate is malformed. Doesn't verify its signature.
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let certificate = Elements(der).next()?.children(SEQUENCE)?.next()?;
        let mut fields = certificate.children(SEQUENCE)?.peekable();
        let is_v1 = fields.next_if(|field| field.tag == VERSION).is_none();
        // The serial number, the signature algorithm and the issuer come first.
        let mut validity = fields.nth(3)?.children(SEQUENCE)?;
        // The subject comes first.
        let public_key = fields.nth(1)?.encoded;
        let has_alternative_names = match fields.find(|field| field.tag == EXTENSIONS) {
            Some(extensions) => has_extension(extensions, SUBJECT_ALTERNATIVE_NAME)?,
            None => false,
        };
        Some(Self {
            is_v1,
            not_before: unix_seconds(validity.next()?)?,
            not_after: unix_seconds(validity.next()?)?,
            public_key,
            has_alternative_names,
        })
    }

    /// The identifier of the public key's algorithm, and the key itself.
    pub(super) fn public_key_parts(&self) -> Option<(&'a [u8], &'a [u8])> {
        let mut parts = Elements(self.public_key).next()?.children(SEQUENCE)?;
        let (algorithm, key) = (
            parts.next()?,
            parts.next().filter(|key| key.tag == BIT_STRING)?,
        );
        // The first byte of a bit string counts its unused bits.
        Some((algorithm.content, key.content.strip_prefix(&[0])?))
    }

    pub(super) fn check_validity(&self, now: UnixTime) -> Result<(), CertificateError> {
        match i64::try_from(now.as_secs()).unwrap_or(i64::MAX) {
            now if now < self.not_before => Err(CertificateError::NotValidYet),
            now if now > self.not_after => Err(CertificateError::Expired),
            _ => Ok(()),
        }
    }
}

fn has_extension(extensions: Element<'_>, wanted: &[u8]) -> Option<bool> {
    let all = extensions
        .children(EXTENSIONS)?
        .next()?
        .children(SEQUENCE)?;
    let mut ids = all.filter_map(|extension| extension.children(SEQUENCE)?.next());
    Some(ids.any(|id| id.tag == OID && id.content == wanted))
}

/// Converts `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ`.
fn unix_seconds(time: Element<'_>) -> Option<i64> {
    let pair = |digits: &[u8]| str::from_utf8(digits).ok()?.parse::<i64>().ok();
    let pairs = time.content.strip_suffix(b"Z")?.chunks(2).map(pair);
    let pairs: Vec<i64> = pairs.collect::<Option<_>>()?;
    let (year, rest) = match (time.tag, pairs.as_slice()) {
        (UTC_TIME, [year @ ..=49, rest @ ..]) => (2000 + year, rest),
        (UTC_TIME, [year, rest @ ..]) => (1900 + year, rest),
        (GENERALIZED_TIME, [century, year, rest @ ..]) => (century * 100 + year, rest),
        _ => return None,
    };
    let &[month, day, hour, minute, second] = rest else {
        return None;
    };
    // Count years from March, so that the leap day comes last.
    let (year, month) = if month > 2 {
        (year, month - 3)
    } else {
        (year - 1, month + 9)
    };
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day;
    let days_since_1970 = days - 719_469;
    Some(((days_since_1970 * 24 + hour) * 60 + minute) * 60 + second)
}

/// One DER element.
#[derive(Clone, Copy)]
struct Element<'a> {
    tag: u8,
    content: &'a [u8],
    /// The tag, the length and the content.
    encoded: &'a [u8],
}

impl<'a> Element<'a> {
    /// The nested elements, if this element has the expected tag.
    fn children(self, tag: u8) -> Option<Elements<'a>> {
        (self.tag == tag).then_some(Elements(self.content))
    }
}

/// Consecutive DER elements. Iteration ends at the first malformed one.
struct Elements<'a>(&'a [u8]);

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    fn next(&mut self) -> Option<Element<'a>> {
        let (header, length) = match *self.0 {
            [_, length @ ..=0x7f, ..] => (2, usize::from(length)),
            [_, 0x81, length, ..] => (3, usize::from(length)),
            [_, 0x82, high, low, ..] => (4, usize::from(u16::from_be_bytes([high, low]))),
            _ => return None,
        };
        let (encoded, rest) = self.0.split_at_checked(header + length)?;
        self.0 = rest;
        Some(Element {
            tag: *encoded.first()?,
            content: encoded.get(header..)?,
            encoded,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_time_formats_are_converted() {
        for (tag, text, expected) in [
            (UTC_TIME, "700101000000Z", Some(0)),
            (UTC_TIME, "240229123456Z", Some(1_709_210_096)),
            (UTC_TIME, "491231235959Z", Some(2_524_607_999)),
            (GENERALIZED_TIME, "21000301000000Z", Some(4_107_542_400)),
            (UTC_TIME, "2402291234Z", None),
            (UTC_TIME, "240229123456+0100", None),
        ] {
            let (content, encoded) = (text.as_bytes(), &[][..]);
            let time = Element {
                tag,
                content,
                encoded,
            };
            assert_eq!(unix_seconds(time), expected, "{text}");
        }
    }

    #[test]
    fn truncated_input_is_rejected() {
        for der in [
            &[][..],
            &[SEQUENCE],
            &[SEQUENCE, 0x82, 1],
            &[SEQUENCE, 3, SEQUENCE, 0],
        ] {
            assert!(CertificateFields::parse(der).is_none(), "{der:?}");
        }
    }
}
