/**
 * The error replies of the Redis protocol. Errors that Redis also has use its texts; all others use the error
 * catalogue.
 */
import { errorCatalogue, type ErrorCode, type QuipuError, redisErrorText } from "@quipu/core";
import { fieldsText, type OutcomeValue } from "@quipu/state";
import { detailText } from "../../common/outcome-values.ts";

/** The reply to a client that is disconnected for using too much memory. */
export const evictedText =
  "-OVERLOADED clients use too much memory, and this connection used most; send smaller requests\r\n";

type Failure = Extract<OutcomeValue, { readonly type: "error" }>;

/** The latest refusals. All callers of a run share one outcome, and those of several runs take turns. */
const latest = new Map<Failure | ErrorCode, Uint8Array>();
/** A small buffer keeps its whole block of Node.js' pool alive, so `latest` has only those of one block. */
let block: ArrayBufferLike | undefined;

/** Returns the encoded error reply. It is cached, because refusals can be as frequent as additions. */
export function encodedError(outcome: Failure): Uint8Array {
  const { code, detail } = outcome;
  const key = detail === undefined ? code : outcome;
  const known = latest.get(key);
  if (known !== undefined) return known;
  const text = detail === undefined ? redisErrorText(code) : `${errorCatalogue[code].resp} ${detailText(code, detail)}`;
  const fields = fieldsText(outcome);
  const encoded = Buffer.from(fields === "" ? `-${text}\r\n` : `-${text}; ${fields}\r\n`);
  if (encoded.buffer !== block) latest.clear();
  block = encoded.buffer;
  latest.set(key, encoded);
  return encoded;
}

/** The error text for a command that the state machine did not answer. */
export function failureText(error: QuipuError): string {
  return redisErrorText(error.code, error.message);
}

/** The number of bytes of an unknown command that Redis quotes. */
const quotedBytesMax = 128;

export function unknownCommandText(commandArguments: readonly Uint8Array[]): string {
  const [name, ...rest] = commandArguments.map(printable);
  let quoted = "";
  for (const argument of rest) {
    if (quoted.length >= quotedBytesMax) break;
    quoted += `'${argument.slice(0, quotedBytesMax - quoted.length)}' `;
  }
  return `ERR unknown command '${(name ?? "").slice(0, quotedBytesMax)}', with args beginning with: ${quoted}`;
}

export function unknownSubcommandText(container: string, subcommand: Uint8Array): string {
  const shown = printable(subcommand).slice(0, quotedBytesMax);
  return `ERR unknown subcommand '${shown}'. Try ${container.toUpperCase()} HELP.`;
}

/** Returns Redis' error for a known subcommand with more optional arguments than it takes. */
export function subcommandSyntaxText(container: string, subcommand: Uint8Array): string {
  return `ERR unknown subcommand or wrong number of arguments for '${printable(subcommand)}'. Try ${container.toUpperCase()} HELP.`;
}

const decoder = new TextDecoder();

function printable(bytes: Uint8Array): string {
  return decoder.decode(bytes.subarray(0, 2 * quotedBytesMax));
}
