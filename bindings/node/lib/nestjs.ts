// The NestJS module. Only this file needs `@nestjs/common` and `@nestjs/core`.
import {
  type DynamicModule,
  type FactoryProvider,
  Logger,
  type OnApplicationBootstrap,
  type OnApplicationShutdown,
  type OnModuleDestroy,
  SetMetadata,
} from '@nestjs/common'
import { DiscoveryModule, DiscoveryService, MetadataScanner, Reflector } from '@nestjs/core'

import { connect } from './connect.js'
import { InvalidError } from './errors.js'
import type { Lease, Work } from './lease.js'
import { Node } from './node.js'
import type {
  ConnectOptions,
  ElectionOptions,
  ItemOptions,
  ScheduleOptions,
  ShardOptions,
} from './options.js'
import type { Service } from './service.js'
import type { ItemSource } from './shards.js'

/** The options of `connect`. Here, `background` is on by default, and the logs go to Nest. */
export interface CoordinatorOptions extends ConnectOptions {
  url: string | URL
  /** Whether this process runs the decorated methods. Defaults to `true`. */
  runServices?: boolean
}

/** Options for `forRootAsync`. */
export interface CoordinatorAsyncOptions {
  /** The modules that provide what `inject` lists. */
  imports?: unknown[]
  /** The providers to pass to `useFactory`. */
  inject?: unknown[]
  useFactory: (...providers: never[]) => CoordinatorOptions | Promise<CoordinatorOptions>
}

/** A `DynamicModule`, described so that it fits every version of Nest. */
export interface ConfiguredModule {
  module: new () => object
}

type Declare = (node: Node, work: Work<Lease>) => Service
type Methods = Record<string, Work<Lease> | undefined>

const OPTIONS = Symbol('CoordinatorOptions')
const DECLARE = 'coordinator:declare'

/** Runs a provider's method on one member each time it is due. See `Node.schedule`. */
export function OnSchedule(cron: string, options: ScheduleOptions): MethodDecorator {
  return declare((node, work) => node.schedule(cron, options, work))
}

/** Runs a provider's method for each term that this member wins. See `Node.election`. */
export function OnElected(name: string, options: ElectionOptions = {}): MethodDecorator {
  return declare((node, work) => node.election(name, options, work))
}

/** Runs a provider's method for each shard that this member owns. See `Node.shards`. */
export function OnShard(name: string, options: ShardOptions = {}): MethodDecorator {
  return declare((node, work) => node.shards(name, options, work))
}

/** Runs a provider's method for each item that this member owns. See `Node.items`. */
export function OnItem(
  name: string,
  source: ItemSource,
  options: ItemOptions = {},
): MethodDecorator {
  return declare((node, work) => node.items(name, source, options, work))
}

/** Provides a `Node` to every module, and runs the providers' decorated methods on it. */
// eslint-disable-next-line @typescript-eslint/no-extraneous-class -- Nest identifies modules by class
export class CoordinatorModule {
  /** Configures the module with fixed options. */
  static forRoot(options: CoordinatorOptions): ConfiguredModule {
    return this.forRootAsync({ useFactory: () => options })
  }

  /** Configures the module with options from a factory, which can inject a `ConfigService`. */
  static forRootAsync({ imports = [], ...factory }: CoordinatorAsyncOptions): ConfiguredModule {
    const configured: DynamicModule = {
      module: CoordinatorModule,
      global: true,
      imports: [DiscoveryModule, ...(imports as DynamicModule[])],
      providers: [
        { provide: OPTIONS, ...factory } as FactoryProvider,
        { provide: Node, inject: [OPTIONS], useFactory: openNode },
        {
          provide: Lifecycle,
          inject: [OPTIONS, Node, DiscoveryService],
          useFactory: (...given: ConstructorParameters<typeof Lifecycle>) =>
            new Lifecycle(...given),
        },
      ],
      exports: [Node],
    }
    return configured
  }
}

function declare(start: Declare): MethodDecorator {
  return SetMetadata(DECLARE, start)
}

function openNode({ url, ...given }: CoordinatorOptions): Promise<Node> {
  const [nest, options] = [new Logger('Coordinator'), { ...given }]
  delete options.runServices
  const logger = {
    error: (message: string) => nest.error(message),
    warn: (message: string) => nest.warn(message),
    debug: (message: string) => nest.debug(message),
  }
  return connect(url, { background: true, logger, ...options })
}

/**
 * Nest destroys global modules last, so work would outlive the providers that it uses. This drains
 * it from the first `onModuleDestroy` instead. Locks work until the HTTP server has closed.
 */
class Lifecycle implements OnApplicationBootstrap, OnModuleDestroy, OnApplicationShutdown {
  readonly #options: CoordinatorOptions
  readonly #node: Node
  readonly #discovery: DiscoveryService
  #stopped?: Promise<unknown>

  constructor(options: CoordinatorOptions, node: Node, discovery: DiscoveryService) {
    this.#options = options
    this.#node = node
    this.#discovery = discovery
  }

  onApplicationBootstrap(): void {
    const wrappers = [...this.#discovery.getProviders(), ...this.#discovery.getControllers()]
    const seen = new Set<unknown>([this])
    for (const wrapper of wrappers) {
      const instance = wrapper.instance as unknown
      if (typeof instance !== 'object' || !instance || seen.has(instance)) continue
      seen.add(instance)
      this.#drainBeforeDestroying(instance)
      if (this.#options.runServices === false) continue
      this.#declareServices(instance, wrapper.isDependencyTreeStatic())
    }
  }

  async onModuleDestroy(): Promise<void> {
    const stop = () => this.#node.bridge.run({ stop_services: {} }).catch(() => undefined)
    await (this.#stopped ??= stop())
  }

  async onApplicationShutdown(): Promise<void> {
    // The node logs a failure, and the rest of the application must still shut down.
    await this.#node.close().catch(() => undefined)
  }

  #drainBeforeDestroying(instance: Partial<OnModuleDestroy>): void {
    const destroy = instance.onModuleDestroy?.bind(instance)
    if (destroy) instance.onModuleDestroy = () => this.onModuleDestroy().then(destroy)
  }

  #declareServices(instance: object, isSingleton: boolean): void {
    const prototype = Object.getPrototypeOf(instance) as Methods | null
    for (const name of new MetadataScanner().getAllMethodNames(prototype)) {
      const method = prototype?.[name]
      const start = method && new Reflector().get<Declare | undefined>(DECLARE, method)
      if (!start) continue
      if (!isSingleton) {
        const owner = `${instance.constructor.name}.${name}`
        throw new InvalidError(`\`${owner}\` can't run, because its provider is request-scoped`)
      }
      start(this.#node, lease => (instance as Methods)[name]?.(lease))
    }
  }
}
