"""Translates the security settings in a database's `OPTIONS` into URL parameters.

Each function also returns the names of the security settings that it can't apply.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .._core.errors import Invalid

_POSTGRES = ("sslmode", "sslrootcert", "sslcert", "sslkey", "channel_binding", "passfile")
_POSTGRES_HARMLESS = ("sslcompression", "sslnegotiation", "sslsni")
# PyMySQL's own arguments, and their keys in `ssl`.
_MYSQL_ALIASES = {
    "verify_cert": "verify_mode",
    "verify_identity": "check_hostname",
    "key_password": "password",
}


def for_postgres(options: dict[str, Any]) -> tuple[dict[str, Any], list[str]]:
    query = {it: options[it] for it in (*_POSTGRES, "target_session_attrs") if options.get(it)}
    return query, [
        name
        for name, value in options.items()
        if name.startswith(("ssl", "require", "gssencmode"))
        and name not in _POSTGRES + _POSTGRES_HARMLESS
        and value not in (None, "", "disable", "allow", "prefer")
    ]


def for_mysql(options: dict[str, Any], *, is_pymysql: bool) -> tuple[dict[str, Any], list[str]]:
    ssl = _mysql_ssl(options)
    mode = options.get("ssl_mode") or _mysql_mode(ssl, is_pymysql=is_pymysql)
    query = {"ssl-mode": mode} if ssl or options.get("ssl_mode") else {}
    if "ca" in ssl and mode.lower().startswith("verify"):
        query["ssl-ca"] = ssl.pop("ca")
    if "cert" in ssl and "password" not in ssl:
        certificate = ssl.pop("cert")
        query |= {"ssl-cert": certificate, "ssl-key": ssl.pop("key", certificate)}
    ignored = [f"ssl {it}" for it in ssl if it not in ("verify_mode", "check_hostname")]
    others = ("tls_", "server_public_key", "read_default_group")
    return query, ignored + [it for it in options if it.startswith(others) and options[it]]


def _mysql_ssl(options: dict[str, Any]) -> dict[str, Any]:
    """Return the TLS settings in the form of the `ssl` option."""
    if options.get("ssl_disabled"):
        return {}
    ssl = options.get("ssl") or {}
    flat = {
        _MYSQL_ALIASES.get(name[4:], name[4:]): value
        for name, value in options.items()
        if name.startswith("ssl_") and name != "ssl_mode" and value
    }
    if ssl is True or flat.keys() - {"password"}:
        # These replace `ssl`, and verify only what they ask for.
        implied = {"verify_mode": True} if "check_hostname" in flat else {}
        return {"verify_mode": False, "check_hostname": False} | flat | implied
    if isinstance(ssl, str):
        # This comes from a URL's `?ssl=...`. mysqlclient accepts it, but doesn't parse it.
        return {"verify_mode": False, "given as a string": True}
    if not isinstance(ssl, Mapping):
        raise Invalid("cannot derive a URL from an `ssl` option that isn't a dict; set `url`")
    given = {name: value for name, value in ssl.items() if value not in (None, "")}
    return {"verify_mode": "ca" in given} | given if ssl else {}


def _mysql_mode(ssl: dict[str, Any], *, is_pymysql: bool) -> str:
    wanted = ssl.get("verify_mode")
    # In PyMySQL, only a boolean or a word turns off a CA's verification.
    wanted = wanted if isinstance(wanted, bool | str) else bool(wanted) or "ca" in ssl
    is_off = str(wanted).lower() in ("none", "0", "false", "no")
    if is_off or ("capath" in ssl and "ca" not in ssl):
        return "required"
    # mysqlclient only checks the host name if `ssl_mode` says so.
    checks_name = ssl.get("check_hostname", is_pymysql and "ca" in ssl)
    return "verify_identity" if checks_name else "verify_ca"
