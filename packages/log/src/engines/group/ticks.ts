/**
 * A node's beat, and the ticks of its cores (docs/design/peers.md#the-beat). The beat always runs. Ticks have a timer of
 * their own only while something needs each of them. Otherwise a beat counts as several ticks.
 */
import type { Clock } from "@quipu/core";

/** A heartbeat that comes this little before a tick counts as in it, so that the order within one beat does not matter. */
const earlyTicksMax = 0.1;

interface TickSettings {
  readonly tickMs: number;
  /** If a timer is this late, its tick is skipped: the process was suspended. */
  readonly pauseMs: number;
}

interface Beat {
  readonly everyTicks: number;
  /** Sends what is periodic. Unlike a tick it is never skipped, because the peers of a suspended process wait for it. */
  readonly onBeat: () => void;
  /** Asked after each tick. True if the next one must not wait for a beat. */
  readonly needsTicks: () => boolean;
}

export interface Ticks {
  /** Makes the next tick come on time. */
  readonly hasten: () => void;
  /** Returns the number of ticks that have passed and wait for the next beat. */
  readonly pending: () => number;
  readonly stop: () => void;
}

const eachTick: Beat = { everyTicks: 1, onBeat: () => undefined, needsTicks: () => false };

/**
 * Calls `onTick` with the number of ticks that have passed, but never with more than it has waited for. After a process
 * was suspended, its timers fire before it has read the messages that its peers sent meanwhile; this must not start
 * elections.
 */
export function startTicks(
  clock: Clock,
  { tickMs, pauseMs }: TickSettings,
  onTick: (count: number) => void,
  beat: Beat = eachTick,
): Ticks {
  let isStopped = false;
  let wasPause = false;
  let lastMs = clock.monotonicMs();
  /** The most ticks that can have passed since `lastMs`. */
  let awaited = beat.everyTicks;
  let cancelTick: (() => void) | undefined;
  let cancelBeat = after(beat.everyTicks, onBeatTimer);

  /** Runs `work` after all input that is waiting by then. */
  function after(ticks: number, work: () => void): () => void {
    const run = (): void => {
      if (!isStopped) work();
    };
    return clock.setTimer(ticks * tickMs, () => clock.endOfTurn(run), "periodic");
  }

  function onBeatTimer(): void {
    cancelBeat = after(beat.everyTicks, onBeatTimer);
    beat.onBeat();
    if (cancelTick === undefined) advance();
  }

  function onTickTimer(): void {
    cancelTick = undefined;
    advance();
  }

  function advance(): void {
    const elapsedMs = clock.monotonicMs() - lastMs;
    const count = Math.min(awaited, Math.round(elapsedMs / tickMs));
    if (count > 0) {
      lastMs += elapsedMs;
      // Never skip two ticks in a row: for a process that is always late, time would stop, and its callers would wait
      // forever.
      wasPause = !wasPause && elapsedMs > awaited * tickMs + pauseMs;
      // Skip one tick, so that the core waits one more: a message may be about to arrive.
      if (!wasPause) onTick(count);
    }
    if (beat.needsTicks()) hasten();
    awaited = cancelTick === undefined ? beat.everyTicks : 1;
  }

  function hasten(): void {
    if (!isStopped) cancelTick ??= after(1, onTickTimer);
  }

  return {
    hasten,
    pending: () => {
      const passed = Math.floor((clock.monotonicMs() - lastMs) / tickMs + earlyTicksMax);
      return awaited === 1 ? 0 : Math.min(awaited, passed);
    },
    stop: () => {
      isStopped = true;
      cancelBeat();
      cancelTick?.();
    },
  };
}
