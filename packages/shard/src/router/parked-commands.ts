/** Commands that wait for others of the same caller. They are copied, because the caller uses its buffer again. */
import { ByteReader, ByteWriter } from "@quipu/core";
import { type Command, type CommitProtocol, readCommand, writeCommand } from "@quipu/state";
import type { ReplyQueue } from "./reply-queue.ts";

/**
 * The maximum size of the parked commands of all callers: one or two seconds of network traffic. Beyond it, the servers
 * accept no more commands.
 */
const parkedBytesMax = 64 * 1024 * 1024;
/** Approximate memory for a command besides its bytes. */
const overheadBytes = 256;

export class ParkedCommands {
  readonly #writer = new ByteWriter(256);
  #bytes = 0;

  get areTooMany(): boolean {
    return this.#bytes > parkedBytesMax;
  }

  /** Calls `submit` with a copy when the order of the caller's commands on `slot` allows it. */
  park<Parked extends Command>(
    replyQueue: ReplyQueue,
    slot: number,
    command: Parked,
    submit: (copy: Parked) => void,
  ): void {
    const take = this.keep(command);
    replyQueue.park(slot, () => submit(take()));
  }

  /** Copies a command that has to be looked at while it waits. It counts as parked until `release` is called. */
  hold<Parked extends Command>(command: Parked): { readonly copy: Parked; readonly release: () => void } {
    const before = this.#bytes;
    const take = this.keep(command);
    const bytes = this.#bytes - before;
    const copy = take();
    this.#bytes += bytes;
    return { copy, release: () => void (this.#bytes -= bytes) };
  }

  /** Copies a command. The returned function gives the copy, once. */
  keep<Parked extends Command>(command: Parked): () => Parked {
    const writer = this.#writer;
    writer.reset();
    writeCommand(writer, command);
    const encoded = writer.copy();
    const protocol = protocolOf(command);
    const bytes = encoded.length + overheadBytes;
    this.#bytes += bytes;
    return () => {
      this.#bytes -= bytes;
      return withProtocol(readCommand(new ByteReader(encoded)), protocol) as Parked;
    };
  }
}

/** The encoding does not contain the protocol, because the state machine does not use it. */
function protocolOf(command: Command): CommitProtocol | undefined {
  if (command.type === "once") return protocolOf(command.command);
  return command.type === "transaction" ? command.protocol : undefined;
}

function withProtocol(command: Command, protocol: CommitProtocol | undefined): Command {
  if (protocol === undefined) return command;
  if (command.type === "transaction") return { ...command, protocol };
  if (command.type !== "once" || command.command.type !== "transaction") return command;
  return { ...command, command: { ...command.command, protocol } };
}
