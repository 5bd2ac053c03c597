"""Django's security options. `bindings/apps` compares the result with Django's own connections."""

from types import SimpleNamespace

import pytest
from django.core.exceptions import ImproperlyConfigured

from coordinator_fleet.django import _node

CA = "ssl-ca=a&tls_strict=true"


@pytest.fixture
def derive(monkeypatch):
    def derive(driver, options, **coordinator):
        database = dict.fromkeys(["USER", "PASSWORD", "NAME", "HOST", "PORT"], "")
        connection = SimpleNamespace(
            vendor="postgresql" if driver == "psycopg" else "mysql",
            settings_dict=database | {"OPTIONS": options},
            Database=SimpleNamespace(__name__=driver),
        )
        settings = SimpleNamespace(COORDINATOR={"group": "test", **coordinator})
        monkeypatch.setitem(vars(_node), "connections", {"default": connection})
        monkeypatch.setitem(vars(_node), "settings", settings)
        return _node.from_settings()._options["url"].partition("?")[2]

    return derive


@pytest.mark.parametrize(
    ("driver", "options", "query"),
    [
        ("psycopg", {"channel_binding": "require", "sslcert": None}, "channel_binding=require"),
        ("psycopg", {"gssencmode": "disable", "sslsni": 1, "pool": {}}, ""),
        ("pymysql", {"ssl": {"ca": "a"}}, f"ssl-mode=verify_identity&{CA}"),
        ("pymysql", {"ssl": {"ca": "a", "check_hostname": False}}, f"ssl-mode=verify_ca&{CA}"),
        ("pymysql", {"ssl": {"ca": None}}, "ssl-mode=required"),
        ("pymysql", {"ssl_ca": "a", "ssl_verify_cert": True}, f"ssl-mode=verify_ca&{CA}"),
        ("pymysql", {"ssl_verify_identity": True}, "ssl-mode=verify_identity"),
        ("pymysql", {"ssl_cert": "c"}, "ssl-mode=required&ssl-cert=c&ssl-key=c"),
        ("pymysql", {"ssl_ca": "a", "ssl_disabled": True}, ""),
        ("MySQLdb", {"ssl": {"ca": "a"}}, f"ssl-mode=verify_ca&{CA}"),
        ("MySQLdb", {"ssl": {"ca": "a"}, "ssl_mode": "VERIFY_CA"}, "ssl-mode=VERIFY_CA&ssl-ca=a"),
        ("MySQLdb", {"ssl_mode": "DISABLED"}, "ssl-mode=DISABLED"),
        ("MySQLdb", {"charset": "utf8mb4"}, ""),
    ],
)
def test_supported_options_are_applied(derive, caplog, driver, options, query):
    assert derive(driver, options) == query
    assert "tls_strict=true" in derive(driver, options, tls_strict=True)
    assert "security options" not in caplog.text


@pytest.mark.parametrize(
    ("driver", "options", "name"),
    [
        ("psycopg", {"sslcrl": "a"}, "sslcrl"),
        ("psycopg", {"require_auth": "scram-sha-256"}, "require_auth"),
        ("psycopg", {"gssencmode": "require"}, "gssencmode"),
        ("psycopg", {"sslpassword": "hunter2"}, "sslpassword"),
        ("pymysql", {"ssl_ca": "a"}, "ssl ca"),
        ("pymysql", {"ssl_cert": "c", "ssl_key_password": "hunter2"}, "ssl password"),
        ("MySQLdb", {"ssl": {"capath": "a", "cipher": "b"}}, "ssl capath, ssl cipher"),
        ("MySQLdb", {"ssl": {"ca": "a"}, "ssl_mode": "REQUIRED"}, "ssl ca"),
        ("MySQLdb", {"ssl": '{"passphrase":"hunter2"}'}, "ssl given as a string"),
    ],
)
def test_other_options_are_reported(derive, caplog, driver, options, name):
    assert derive(driver, options).lower() in ("", "ssl-mode=required")
    assert name in caplog.text and "hunter2" not in caplog.text
    with pytest.raises(ImproperlyConfigured, match=name):
        derive(driver, options, tls_strict=True)


@pytest.mark.parametrize(("user", "login"), [("app", "app@"), (None, "")])
def test_none_means_that_a_setting_is_absent(user, login):
    database = {"USER": user, "PASSWORD": None, "NAME": "db", "HOST": None, "PORT": None}
    assert _node._server_url("postgres", "host", database, {}) == f"postgres://{login}localhost/db"
