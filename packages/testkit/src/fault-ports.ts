/** Ports of a node whose faults a test can switch on and off: full or failing disks, wrong clocks. */
import { setTimeout as pause } from "node:timers/promises";
import { type Clock, DiskError, type DiskFile, type Stage } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { NodeDisk, type WatchedDisk } from "@quipu/platform/ports/node-disk";
import type { NodePorts } from "@quipu/platform/ports/node-ports";

/**
 * The state of a node's disk. `full`: every operation that needs new space fails with ENOSPC; writes within existing
 * files succeed. `failing`: the next sync fails with EIO, which must end the process. The next process has a good disk.
 * `hung`: syncs wait until the disk is in another state.
 */
export type DiskState = "good" | "full" | "failing" | "hung";

export class FaultPorts implements NodePorts {
  readonly clock: FaultClock = new FaultClock(new NodeClock());
  disk: DiskState = "good";

  openDisk(directory: string): WatchedDisk {
    return new FaultDisk(new NodeDisk(directory), this);
  }
}

/** A clock whose offset and rate can be changed while it runs. Monotonic time stays monotonic. */
export class FaultClock implements Clock {
  readonly #inner: Clock;
  #offsetMs = 0;
  #rate = 1;
  /** Monotonic time of the inner clock and of this clock when the rate was last changed. */
  #innerSinceMs: number;
  #ownSinceMs: number;

  constructor(inner: Clock) {
    this.#inner = inner;
    this.#innerSinceMs = inner.monotonicMs();
    this.#ownSinceMs = this.#innerSinceMs;
  }

  /** Sets the offset of the wall clock, and the `rate` in milliseconds of this clock per real millisecond. */
  shift(offsetMs: number, rate: number): void {
    this.#ownSinceMs = this.monotonicMs();
    this.#innerSinceMs = this.#inner.monotonicMs();
    this.#offsetMs = offsetMs;
    this.#rate = rate;
  }

  monotonicMs(): number {
    return this.#ownSinceMs + (this.#inner.monotonicMs() - this.#innerSinceMs) * this.#rate;
  }

  wallMs(): number {
    return this.#inner.wallMs() + this.#offsetMs;
  }

  setTimer(delayMs: number, callback: () => void): () => void {
    return this.#inner.setTimer(delayMs / this.#rate, callback);
  }

  endOfTurn(callback: () => void, stage?: Stage): void {
    this.#inner.endOfTurn(callback, stage);
  }
}

class FaultDisk implements WatchedDisk {
  readonly #inner: WatchedDisk;
  readonly #ports: FaultPorts;

  constructor(inner: WatchedDisk, ports: FaultPorts) {
    this.#inner = inner;
    this.#ports = ports;
  }

  async open(path: string, options: { readonly create: "no" | "new" }): Promise<DiskFile> {
    if (options.create === "new") requireRoom(this.#ports, path, "create");
    return new FaultFile(await this.#inner.open(path, options), path, this.#ports);
  }

  list(directory: string): Promise<readonly string[]> {
    return this.#inner.list(directory);
  }

  exists(path: string): Promise<boolean> {
    return this.#inner.exists(path);
  }

  async makeDirectory(path: string): Promise<void> {
    requireRoom(this.#ports, path, "create");
    return this.#inner.makeDirectory(path);
  }

  rename(from: string, to: string): Promise<void> {
    return this.#inner.rename(from, to);
  }

  remove(path: string): Promise<void> {
    return this.#inner.remove(path);
  }

  syncDirectory(directory: string): Promise<void> {
    return this.#inner.syncDirectory(directory);
  }

  findLost(): Promise<string | undefined> {
    return this.#inner.findLost();
  }
}

class FaultFile implements DiskFile {
  readonly #inner: DiskFile;
  readonly #path: string;
  readonly #ports: FaultPorts;

  constructor(inner: DiskFile, path: string, ports: FaultPorts) {
    this.#inner = inner;
    this.#path = path;
    this.#ports = ports;
  }

  read(into: Uint8Array, position: number): Promise<number> {
    return this.#inner.read(into, position);
  }

  readNow(into: Uint8Array, position: number): number {
    return this.#inner.readNow(into, position);
  }

  async write(bytes: Uint8Array, position: number): Promise<number> {
    await this.#requireRoom(bytes, position);
    return this.#inner.write(bytes, position);
  }

  writeNow(bytes: Uint8Array, position: number): number {
    return this.#inner.writeNow(bytes, position);
  }

  async sync(): Promise<void> {
    while (this.#ports.disk === "hung") await pause(10);
    this.#requireHealth();
    return this.#inner.sync();
  }

  async writeAndSync(bytes: Uint8Array, position: number): Promise<number> {
    await this.#requireRoom(bytes, position);
    while (this.#ports.disk === "hung") await pause(10);
    if (this.#ports.disk === "failing") {
      // Like a real disk: the bytes are in the page cache, and it is unknown which of them are on the disk.
      await this.#inner.write(bytes, position);
      this.#requireHealth();
    }
    return this.#inner.writeAndSync(bytes, position);
  }

  size(): Promise<number> {
    return this.#inner.size();
  }

  close(): Promise<void> {
    return this.#inner.close();
  }

  async #requireRoom(bytes: Uint8Array, position: number): Promise<void> {
    if (this.#ports.disk !== "full" || position + bytes.length <= (await this.#inner.size())) return;
    requireRoom(this.#ports, this.#path, "write");
  }

  #requireHealth(): void {
    if (this.#ports.disk === "failing") throw new DiskError("EIO", this.#path, "sync");
  }
}

function requireRoom(ports: FaultPorts, path: string, doing: string): void {
  if (ports.disk === "full") throw new DiskError("ENOSPC", path, doing);
}
