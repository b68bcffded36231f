/**
 * How a process becomes a node of its cell. Its settings and its data directory decide:
 *
 *   no settings of a cell          alone, and no other node can join
 *   the directory is a member's    the same member, which knows where the others are
 *   --cell-peers                   creates a cell together with the others in the list
 *   --join                         joins the cell of the node at that address
 *   only the secret                creates a cell of one node, which others can join
 */
import {
  type CellMembership,
  joinCell,
  type JoinCellOptions,
  type KnownCell,
  type KnownDirectory,
  prepareAlone,
  prepareCell,
  readKnownDirectory,
  requireSameCell,
} from "@quipu/cluster";
import { type Disk, type KeyValueStore, QuipuError } from "@quipu/core";
import type { PeerAddress } from "@quipu/platform/peers/peer-status";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import type { NodePorts } from "@quipu/platform/ports/node-ports";
import type { Log } from "@quipu/platform/process/log";
import { featureLevelMax } from "@quipu/state";
import { type CellSettings, formatAddress, type OwnCellSettings } from "../config/cell-settings.ts";
import { openJoiningLink } from "./joining-link.ts";
import { Neighbours, type NeighboursOptions } from "./neighbours.ts";
import { guessHost } from "./own-address.ts";

export interface WayInOptions extends Omit<NeighboursOptions, "cell" | "clock"> {
  /** Undefined: the node is alone. */
  readonly cell: CellSettings | undefined;
  /** --shards; undefined: not given. */
  readonly shards: number | undefined;
  readonly ports: NodePorts;
  readonly log: Log;
  readonly onFatal: (error: unknown) => void;
  /** What is waited for is given up. */
  readonly signal: { readonly isStopped: boolean };
}

/** Of the first node of a cell, if it was given no name. */
const firstName = "n1";

function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", message);
}

export class WayIn {
  /** Undefined: the node is alone, or has not joined its cell yet. */
  neighbours: Neighbours | undefined;
  readonly #options: WayInOptions;
  #own: OwnCellSettings | undefined;
  #directory: KnownDirectory = { identity: undefined, name: undefined, cell: undefined };

  constructor(options: WayInOptions) {
    this.#options = options;
  }

  get name(): string {
    return this.#own?.name ?? this.#options.cell?.name ?? firstName;
  }

  /** Peer addresses of the nodes that it knows at its start. */
  get listed(): ReadonlyMap<string, PeerAddress | undefined> {
    return this.#own?.peers ?? new Map([[this.name, undefined]]);
  }

  /** It creates a cell with other nodes: its log needs an engine of several nodes from the beginning. */
  get foundsWithOthers(): boolean {
    return (this.#own?.founders.length ?? 0) > 1;
  }

  /** Connects to the other nodes, if it knows who they are. Needs only the lock of the directory. */
  async begin(disk: Disk): Promise<void> {
    const { cell } = this.#options;
    if (cell === undefined) return;
    this.#directory = await readKnownDirectory(disk);
    const own = this.#ownSettings(cell);
    if (own !== undefined) await this.#open(own);
  }

  /** Resolves when the node may start as a member of its cell. May wait for other nodes. */
  async enter(disk: Disk, store: KeyValueStore): Promise<CellMembership> {
    const { cell, ports, onFatal, onWaiting, signal } = this.#options;
    const common = { disk, store, random: new CryptoRandom(), onFatal };
    if (cell === undefined) return await prepareAlone(common);
    const options = { ...common, clock: ports.clock, onWaiting, signal };
    const { neighbours } = this;
    if (neighbours === undefined) return await this.#join(cell, options);
    await this.#checkSeeds(cell, options);
    return await prepareCell({ ...options, link: neighbours.foundingLink });
  }

  async #join(cell: CellSettings, options: Omit<JoinCellOptions, "link" | "request">): Promise<CellMembership> {
    const { cell: before, name } = this.#directory;
    const remembered = before?.nodes.filter((node) => node.name !== before.name) ?? [];
    const joining = await openJoiningLink({ ...this.#forLinks, settings: cell, seeds: [...cell.join, ...remembered] });
    try {
      const request = {
        name: cell.name ?? name ?? null,
        host: cell.advertise?.host ?? null,
        port: cell.advertise?.port ?? cell.listen.port,
        labels: cell.labels,
        featureLevelMax,
        shards: this.#options.shards ?? null,
        settings: this.#options.settings?.forJoining,
      };
      const { membership, known } = await joinCell({ ...options, link: joining.link, request });
      await joining.close();
      await this.#open(this.#settingsOf(cell, known.name, known));
      return membership;
    } finally {
      await joining.close();
    }
  }

  /** The settings may name nodes of another cell than the data directory. */
  async #checkSeeds(cell: CellSettings, options: Omit<JoinCellOptions, "link" | "request">): Promise<void> {
    const { identity, cell: known } = this.#directory;
    const addresses = known?.nodes.map(formatAddress) ?? [];
    const isKnown = cell.join.some((seed) => addresses.includes(formatAddress(seed)));
    if (identity === undefined || cell.join.length === 0 || isKnown) return;
    // The peer port is in use by the connections to the known nodes.
    const settings = { ...cell, listen: { host: "127.0.0.1", port: 0 } };
    const asking = await openJoiningLink({ ...this.#forLinks, settings, seeds: cell.join });
    try {
      await requireSameCell({ ...options, link: asking.link }, this.name, identity.cell);
    } finally {
      await asking.close();
    }
  }

  get #forLinks(): Pick<Parameters<typeof openJoiningLink>[0], "clock" | "log" | "random"> {
    const { ports, log } = this.#options;
    return { clock: ports.clock, log, random: new CryptoRandom() };
  }

  /** Undefined: the node has to join its cell first. */
  #ownSettings(cell: CellSettings): OwnCellSettings | undefined {
    const { identity, cell: known, name } = this.#directory;
    const hasList = cell.peers.size > 0;
    if (identity === undefined && !hasList && (cell.join.length > 0 || known !== undefined)) return undefined;
    const isAlone = identity?.founders.length === 1 && (known?.nodes.length ?? 1) === 1;
    if (isAlone && !hasList && cell.join.length > 0) {
      const advice = "Start this node with an empty --data, or without --join, and let the other nodes join it";
      throw refuse(`the data directory has counters of its own, which would be lost in another cell. ${advice}`);
    }
    if (name !== undefined && cell.name !== undefined && name !== cell.name) {
      const text = `the data directory is that of ${name}, not of ${cell.name}`;
      throw refuse(`${text}: start it with --name ${name}, or use another --data`);
    }
    return this.#settingsOf(cell, name ?? cell.name ?? firstName, known);
  }

  #settingsOf(cell: CellSettings, name: string, known: KnownCell | undefined): OwnCellSettings {
    const { listen, secret, tls, labels } = cell;
    const before = known?.nodes.find((node) => node.name === name)?.host;
    const own = cell.advertise ?? { host: guessHost(listen.host, before), port: listen.port };
    const nodes = known?.nodes.map(({ name: each, host, port }) => [each, { host, port }] as const) ?? [];
    const peers = new Map([...nodes, ...cell.peers, [name, own] as const]);
    const founders = cell.peers.size > 0 ? [...cell.peers.keys()].sort() : [name];
    return { name, peers, founders, listen, secret, tls, labels };
  }

  async #open(own: OwnCellSettings): Promise<void> {
    this.#own = own;
    const neighbours = new Neighbours({ ...this.#options, cell: own, clock: this.#options.ports.clock });
    await neighbours.open();
    this.neighbours = neighbours;
  }
}
