"""Records a release of the package, and checks that the installed package is compatible with it.

The snapshot, `tests/released/python`, contains:

- `api.txt`: every public item. Inherited members are listed under each public class with their type
  arguments filled in, so the snapshot doesn't depend on private modules or base classes.
- `call_forms.py`: calls that depend on type inference, and values that only exist at run time. It
  must pass `mypy --strict` and run successfully.

`cargo xtask bindings test` adds the release's README, guides and examples from git, and applies the
edits in `breaks.txt` to them and to the call forms. They run in the same tests as today's programs.

The check doesn't notice a changed constant, or a value that is removed from a `Literal` unless that
is an attribute's type. It allows a named tuple to gain a field with a default, even though that
breaks unpacking, unless `call_forms.py` unpacks the tuple.
"""
