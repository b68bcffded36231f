/**
 * The commands that an operator has voided, because no replica could apply them
 * (docs/design/state-machine.md#failed-commands). They are kept in a register of the cluster's metadata,
 * so that they can be stored while their shard is stopped.
 *
 * A log never changes. Instead, every reader of a shard's log passes its records through {@link VoidedCommands.mark}.
 * Backups, archives and standby clusters get the marked records, and need no register.
 */
import { ByteReader, ByteWriter, lsn, QuipuError } from "@quipu/core";
import { type CommandId, withVoided } from "@quipu/state";
import type { MetadataStore, Subscription } from "@quipu/log";

const voidedKey = "voided";
/**
 * The maximum number of voided commands. The metadata must stay small, and a cluster that needs more needs a fixed
 * version of Quipu.
 */
const voidedMax = 1_024;

export interface VoidedCommand {
  readonly shard: number;
  /** The position of the record at which the replicas stopped. */
  readonly position: number;
  readonly commandId: CommandId;
}

type Registers = Pick<MetadataStore, "known" | "watch">;

export class VoidedCommands {
  readonly #registers: Registers | undefined;
  #version = 0;
  #all: readonly VoidedCommand[] = [];

  /** Without registers, nothing is voided. */
  constructor(registers: Registers | undefined) {
    this.#registers = registers;
  }

  /** True if the command is voided, as far as this node knows. */
  has({ shard, position, commandId }: VoidedCommand): boolean {
    return this.#at(shard, position).some((each) => each.lsn === commandId.lsn && each.command === commandId.command);
  }

  /** Returns the record as machines must apply it. It is the same object, unless the record has voided commands. */
  mark(shard: number, position: number, record: Uint8Array): Uint8Array {
    if (this.#known.length === 0) return record;
    const commandIds = this.#at(shard, position);
    return commandIds.length === 0 ? record : withVoided(record, commandIds);
  }

  /** Calls `onChange` when a command may have been voided. */
  watch(onChange: () => void): Subscription | undefined {
    return this.#registers?.watch?.(onChange);
  }

  #at(shard: number, position: number): readonly CommandId[] {
    return this.#known.flatMap((each) => (each.shard === shard && each.position === position ? [each.commandId] : []));
  }

  get #known(): readonly VoidedCommand[] {
    const stored = this.#registers?.known?.(voidedKey);
    if (stored !== undefined && stored.version !== this.#version) {
      this.#all = decode(stored.value);
      this.#version = stored.version;
    }
    return this.#all;
  }
}

/**
 * Stores that a command is voided. The caller must have made sure that no replica has applied it. Rejects without a
 * quorum.
 */
export async function storeVoided(metadata: MetadataStore, command: VoidedCommand): Promise<void> {
  const stored = await metadata.get(voidedKey);
  const before = stored === undefined ? [] : decode(stored.value);
  if (before.length >= voidedMax) {
    throw new QuipuError("INVALID_ARGUMENT", `${voidedMax} commands have already been voided; install a fixed version`);
  }
  if (await metadata.compareAndSet(voidedKey, stored?.version ?? 0, encode([...before, command]))) return;
  throw new QuipuError("OVERLOADED", "another command was voided at the same time; retry");
}

function encode(commands: readonly VoidedCommand[]): Uint8Array {
  const writer = new ByteWriter();
  for (const { shard, position, commandId } of commands) {
    for (const number of [shard, position, commandId.lsn, commandId.command]) writer.varint(number);
  }
  return writer.copy();
}

function decode(value: Uint8Array): readonly VoidedCommand[] {
  const reader = new ByteReader();
  reader.reset(value);
  const commands: VoidedCommand[] = [];
  while (reader.remaining > 0) {
    const [shard, position] = [reader.varint(), reader.varint()];
    commands.push({ shard, position, commandId: { lsn: lsn(reader.varint()), command: reader.varint() } });
  }
  return commands;
}
