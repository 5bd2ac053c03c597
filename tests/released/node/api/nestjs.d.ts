import type { ConnectOptions, ElectionOptions, ItemOptions, ScheduleOptions, ShardOptions } from './options.js';
import type { ItemSource } from './shards.js';
/** The options of `connect`. Here, `background` is on by default, and the logs go to Nest. */
export interface CoordinatorOptions extends ConnectOptions {
    url: string | URL;
    /** Whether this process runs the decorated methods. Defaults to `true`. */
    runServices?: boolean;
}
/** Options for `forRootAsync`. */
export interface CoordinatorAsyncOptions {
    /** The modules that provide what `inject` lists. */
    imports?: unknown[];
    /** The providers to pass to `useFactory`. */
    inject?: unknown[];
    useFactory: (...providers: never[]) => CoordinatorOptions | Promise<CoordinatorOptions>;
}
/** A `DynamicModule`, described so that it fits every version of Nest. */
export interface ConfiguredModule {
    module: new () => object;
}
/** Runs a provider's method on one member each time it is due. See `Node.schedule`. */
export declare function OnSchedule(cron: string, options: ScheduleOptions): MethodDecorator;
/** Runs a provider's method for each term that this member wins. See `Node.election`. */
export declare function OnElected(name: string, options?: ElectionOptions): MethodDecorator;
/** Runs a provider's method for each shard that this member owns. See `Node.shards`. */
export declare function OnShard(name: string, options?: ShardOptions): MethodDecorator;
/** Runs a provider's method for each item that this member owns. See `Node.items`. */
export declare function OnItem(name: string, source: ItemSource, options?: ItemOptions): MethodDecorator;
/** Provides a `Node` to every module, and runs the providers' decorated methods on it. */
export declare class CoordinatorModule {
    /** Configures the module with fixed options. */
    static forRoot(options: CoordinatorOptions): ConfiguredModule;
    /** Configures the module with options from a factory, which can inject a `ConfigService`. */
    static forRootAsync({ imports, ...factory }: CoordinatorAsyncOptions): ConfiguredModule;
}
