// Builds the native addon into an empty dist/. Pass --debug for an unoptimized build.
import { spawnSync } from 'node:child_process'
import { copyFileSync, mkdirSync, rmSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'

const { debug } = parseArgs({ options: { debug: { type: 'boolean' } } }).values
process.chdir(fileURLToPath(new URL('..', import.meta.url)))

// On musl, Rust links statically by default, and then can't build a shared library.
if (process.platform === 'linux' && !process.report.getReport().header.glibcVersionRuntime) {
  process.env.RUSTFLAGS = `${process.env.RUSTFLAGS ?? ''} -Ctarget-feature=-crt-static`
}

const flags = [`--profile=${debug ? 'dev' : 'release'}`, '--message-format=json-render-diagnostics']
const program = process.env.CARGO ?? 'cargo'
const cargo = spawnSync(program, ['build', '--locked', '-p', 'coordinator-napi', ...flags], {
  stdio: ['ignore', 'pipe', 'inherit'],
  encoding: 'utf8',
  maxBuffer: Infinity,
})
if (cargo.error) console.error(`cannot run cargo (${cargo.error.code}); is Rust installed?`)
if (cargo.status !== 0) process.exit(1)

// Cargo reports the library's path, which depends on the platform and CARGO_TARGET_DIR.
const library = cargo.stdout
  .trim()
  .split('\n')
  .map(line => JSON.parse(line))
  .find(message => message.target?.name === 'coordinator_napi')
  .filenames.find(name => /\.(so|dylib|dll)$/.test(name))

rmSync('dist', { recursive: true, force: true })
mkdirSync('dist')
copyFileSync(library, 'dist/coordinator.node')
for (const name of ['LICENSE-APACHE', 'LICENSE-MIT']) copyFileSync(`../../${name}`, `dist/${name}`)
