/**
 * Fetches the outcomes of a remote shard's commands that wait behind a transaction: their records have been applied,
 * but their outcomes come later. Asks the present forwarding service, and other services if that one has failed or
 * forgotten them.
 */
import type { MemberId } from "@quipu/consensus";
import type { Clock } from "@quipu/core";
import type { CommandPlace } from "@quipu/state";
import type { ServiceLink } from "./service-link.ts";

interface WaitingCommand {
  readonly place: CommandPlace;
  /** The deadline after which the caller no longer waits for the outcome. */
  readonly untilMs: number;
  readonly forgottenBy: Set<MemberId>;
}

const repeatMs = 20;
/** The maximum number of commands in one request. */
const placesMax = 4096;

export interface WaitingCommandsOptions {
  readonly link: ServiceLink;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  readonly deadlineMs: number;
  /** Called with commands that have ended. `results` is undefined if no replica remembers the outcome. */
  readonly onEnded: (
    ended: readonly { readonly place: CommandPlace; readonly results: Uint8Array | undefined }[],
  ) => void;
}

export class WaitingCommands {
  readonly #options: WaitingCommandsOptions;
  #isClosed = false;

  constructor(options: WaitingCommandsOptions) {
    this.#options = options;
  }

  add(places: readonly CommandPlace[]): void {
    const untilMs = this.#options.clock.monotonicMs() + this.#options.deadlineMs;
    const commands = places.map((place) => ({ place, untilMs, forgottenBy: new Set<MemberId>() }));
    for (let at = 0; at < commands.length; at += placesMax) void this.#ask(commands.slice(at, at + placesMax));
  }

  close(): void {
    this.#isClosed = true;
  }

  /** Asks for the outcomes until all commands have ended or timed out. */
  async #ask(commands: readonly WaitingCommand[]): Promise<void> {
    const { link, clock } = this.#options;
    for (let left = commands; left.length > 0;) {
      try {
        const { answer, host } = await link.ask({ type: "waiting", places: left.map(({ place }) => place) });
        if (answer.type === "waited") left = this.#end(left, answer.ended, host);
      } catch {
        // No command has ended within the timeout of the request, or the service has failed.
        await new Promise<void>((resolve) => void clock.setTimer(repeatMs, resolve));
      }
      const nowMs = clock.monotonicMs();
      if (this.#isClosed) return;
      left = left.filter(({ untilMs }) => untilMs > nowMs);
    }
  }

  /** Reports the commands that have ended, and returns those that still wait. */
  #end(
    commands: readonly WaitingCommand[],
    answers: readonly { readonly index: number; readonly results: Uint8Array | undefined }[],
    host: MemberId,
  ): readonly WaitingCommand[] {
    const { link, onEnded } = this.#options;
    const ended = new Map<WaitingCommand, Uint8Array | undefined>();
    for (const { index, results } of answers) {
      const command = commands[index];
      if (command === undefined) continue;
      if (results === undefined) {
        command.forgottenBy.add(host);
        if (!link.candidates.every((candidate) => command.forgottenBy.has(candidate))) {
          link.avoid(host);
          continue;
        }
      }
      ended.set(command, results);
    }
    onEnded([...ended].map(([{ place }, results]) => ({ place, results })));
    return commands.filter((command) => !ended.has(command));
  }
}
