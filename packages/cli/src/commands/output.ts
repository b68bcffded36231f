/** Options and output that client commands share: the server's address, and a table for people or JSON for scripts. */
import type { ClusterPeerStatus } from "@quipu/cluster";
import type { ClusterRequest } from "@quipu/cluster";
import { inertText } from "@quipu/platform/terminal/inert-text";
import { Command, InvalidArgumentError, Option } from "commander";
import { askCluster, defaultEndpoint, requestDocument } from "quipudb/admin/endpoint";

export const outputForms = ["table", "json"] as const;
export type OutputForm = (typeof outputForms)[number];

export function outputOption(): Option {
  return new Option("--output <FORMAT>", "output format").choices(outputForms).default("table");
}

export function endpointOption(description: string): Option {
  return new Option("--endpoint <URL>", description).env("QUIPU_ENDPOINT").default(defaultEndpoint);
}

/** Returns the parser of an option or argument that is a whole number from `min` to `max`. */
export function wholeNumber(min: number, max: number): (text: string) => number {
  return (text) => {
    const number = Number(text);
    if (/^\d+$/.test(text) && number >= min && number <= max) return number;
    throw new InvalidArgumentError(`expected an integer from ${min} to ${max}`);
  };
}

/**
 * Returns a command for the user to copy. Adds `--endpoint` unless `endpoint` is the default, so that the command
 * reaches the same server.
 */
export function commandFor(endpoint: string, command: string): string {
  const isDefault = endpoint === (process.env["QUIPU_ENDPOINT"] ?? defaultEndpoint);
  return isDefault ? command : `${command} --endpoint ${endpoint}`;
}

/** Returns a line for each draining or drained node. Such a node looks healthy, but the cluster gives it no work. */
export function drainedLines(endpoint: string, nodes: readonly ClusterPeerStatus[]): readonly string[] {
  return nodes.flatMap(({ name, state, drainWaitsFor }) => {
    const cancel = commandFor(endpoint, `quipu cluster drain ${name} --cancel`);
    if (drainWaitsFor !== undefined)
      return `${name} is draining: ${drainWaitsFor}, so do not stop it yet; to cancel: ${cancel}`;
    if (state === "draining") return `${name} is drained; to undo: ${cancel}`;
    if (state === "decommissioning")
      return `${name} is decommissioning and leaves once no shard needs it; to cancel: ${cancel}`;
    return state === "leaving" ? `${name} is leaving and is being removed from the logs; do not stop it yet` : [];
  });
}

/** The options of a command that asks a running node. */
export interface NodeOptions {
  readonly endpoint: string;
  readonly output: OutputForm;
}

/** Adds the options of {@link NodeOptions} to a command. */
export function withNodeOptions(command: Command, endpointHelp: string = "HTTP address of any node"): Command {
  return command.addOption(endpointOption(endpointHelp)).addOption(outputOption());
}

/**
 * Makes a command send an admin request, and print the answer. `requestOf` gets the parsed arguments and the
 * options.
 */
export function withRequest<Arguments extends readonly unknown[] = [string], Options extends object = object>(
  command: Command,
  requestOf: (given: Arguments, options: Options) => ClusterRequest,
  endpointHelp?: string,
): Command {
  return withNodeOptions(command, endpointHelp).action(async () => {
    // A parent command with the same options consumes them, even if they come after the subcommand.
    const options = command.optsWithGlobals<Options & NodeOptions>();
    const request = requestOf(command.processedArgs as unknown as Arguments, options);
    const answer = await askCluster(options.endpoint, request, process.env);
    printResult(options.output, answer, () => answer.text);
  });
}

/** Sends a request to a node, and resolves to its JSON document, which is trusted to be a `Reply`. */
export async function askNode<Reply>(
  endpoint: string,
  method: Parameters<typeof requestDocument>[1],
  path: string,
  body?: unknown,
  timeoutMs?: number,
): Promise<Reply> {
  return (await requestDocument(endpoint, method, path, process.env, body, timeoutMs)) as Reply;
}

export function printResult(form: OutputForm, document: unknown, table: () => string): void {
  process.stdout.write(`${inertText(form === "json" ? JSON.stringify(document, null, 2) : table())}\n`);
}

/** A command that asks one node and prints the answer. */
export function nodeCommand(name: string, description: string): Command {
  return withNodeOptions(new Command(name).description(description));
}

/** The action of a command, from a module that is loaded only when it runs, so that `--help` stays quick. */
export function lazily<Name extends string, Given extends unknown[]>(
  name: Name,
  load: () => Promise<Record<NoInfer<Name>, (...given: Given) => Promise<void>>>,
): (...given: Given) => Promise<void> {
  return async (...given) => await (await load())[name](...given);
}
