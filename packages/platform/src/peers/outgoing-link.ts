/**
 * The connection that this node opens to another one: connects, authenticates, and connects again after a failure. The
 * other node counts as reachable while it is open.
 */
import type { PeerAddress, PeerStatus } from "@quipu/core";
import { decodeHello, encodeHello, type LinkHello, linkKind } from "@quipu/protocol";
import { isDuplex, printable, proofOf, provenSecret, type Transcript, versionProblem } from "./handshake.ts";
import type { LinkContext } from "./link-context.ts";
import { PeerConnection } from "./peer-connection.ts";
import { bindingOf, dialPeer } from "./tls.ts";

export interface OutgoingOwner extends LinkContext {
  readonly random: { below(limit: number): number };
  /** True if this node has an outgoing link for that name. */
  dials(name: string): boolean;
  outgoingChanged(link: OutgoingLink, isReachable: boolean): void;
  /** Called once after each loss of the link, if the port of the other node refuses connections. */
  onDown(member: number): void;
}

/** The attempts that follow the loss of a steady link without a backoff. A dying process may still accept the first. */
const quickAttempts = 3;
const quickAttemptMs = 2;
const nobodyThere: ReadonlySet<unknown> = new Set(["ECONNREFUSED", "EHOSTUNREACH", "ENETUNREACH", "ENOTFOUND"]);

/** One connection attempt, and the state of its handshake. */
interface Attempt {
  readonly connection: PeerConnection;
  readonly own: LinkHello;
  readonly ownBytes: Uint8Array;
  hello: LinkHello | undefined;
  transcript: Transcript | undefined;
  isProven: boolean;
  problemKind?: PeerStatus["problemKind"];
}

function reject(attempt: Attempt, reason: string): void {
  attempt.problemKind ??= "refused";
  attempt.connection.refuse(reason);
}

export class OutgoingLink {
  readonly name: string;
  readonly address: PeerAddress;
  /** The identity that the other node sent when the link was last up. */
  hello: LinkHello | undefined;
  problem: string | undefined;
  problemKind: PeerStatus["problemKind"];
  readonly #owner: OutgoingOwner;
  #attempt: Attempt | undefined;
  /** An open connection that is in use until {@link #attempt} succeeds, but no longer than the monotonic time `untilMs`. */
  #retiring: { readonly attempt: Attempt; readonly untilMs: number } | undefined;
  #cancelWait: (() => void) | undefined;
  #failures = 0;
  #quickAttemptsLeft = 0;
  /** The member to which the link was lost, until its port has refused a connection. */
  #lostMember = 0;
  #isStopped = false;

  constructor(name: string, address: PeerAddress, owner: OutgoingOwner) {
    this.name = name;
    this.address = address;
    this.#owner = owner;
    this.#dial();
  }

  /** The open connection, or undefined while the link is down. */
  get connection(): PeerConnection | undefined {
    const connection = (this.#retiring?.attempt ?? this.#attempt)?.connection;
    return connection?.isOpen === true ? connection : undefined;
  }

  /** Connects now instead of waiting, because the other node has just shown that it is alive. */
  nudge(): void {
    if (this.#cancelWait !== undefined) this.#dial();
  }

  /** Connects again, so that the other node learns this node's new identity. */
  renew(): void {
    this.#failures = 0;
    this.#drop("renewed");
    this.#dial();
  }

  /** Connects again with the present secrets and certificates. The open connection carries the frames meanwhile. */
  relink(): void {
    const attempt = this.#attempt;
    const { clock, settings } = this.#owner;
    this.#attempt = undefined;
    this.#failures = 0;
    if (attempt?.connection.isOpen === true)
      this.#retiring = { attempt, untilMs: clock.monotonicMs() + settings.handshakeMs };
    else attempt?.connection.destroy("renewed");
    this.#dial();
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancelWait?.();
    this.#cancelWait = undefined;
    this.#drop("stopped");
  }

  beat(nowMs: number): void {
    if (this.#retiring !== undefined && nowMs > this.#retiring.untilMs)
      this.#retiring.attempt.connection.end(
        this.problem ?? "no new connection after a secret or certificate was replaced",
      );
    const connection = this.#attempt?.connection;
    if (connection === undefined) return;
    const { handshakeMs } = this.#owner.settings;
    if (connection.isOpen) connection.beat(nowMs);
    else if (nowMs - connection.startedMs > handshakeMs)
      connection.destroy(`no welcome within ${handshakeMs} ms: the node is hung, or this is not its --peer-port`);
  }

  #drop(reason: string): void {
    const attempts = [this.#attempt, this.#retiring?.attempt];
    const wasOpen = this.connection !== undefined;
    // Clear them first, so that the close does not count as a failure.
    this.#attempt = undefined;
    this.#retiring = undefined;
    for (const attempt of attempts) attempt?.connection.end(reason);
    if (wasOpen) this.#owner.outgoingChanged(this, false);
  }

  #dial(): void {
    this.#cancelWait?.();
    this.#cancelWait = undefined;
    if (this.#isStopped) return;
    const own = this.#owner.newHello();
    const ownBytes = encodeHello(own);
    const { tls } = this.#owner;
    // While the cluster is being switched to TLS, every second attempt is in plain text: the other node may not use TLS
    // yet.
    const isPlain = tls?.isOptional === true && this.#failures % 2 === 1;
    const socket = dialPeer(this.address, isPlain ? undefined : tls, () => connection.post(linkKind.hello, ownBytes));
    socket.on("error", ({ code }: NodeJS.ErrnoException) => {
      if (nobodyThere.has(code)) attempt.problemKind = "absent";
      if (code === "ECONNREFUSED" && attempt === this.#attempt) this.#refused();
    });
    const connection: PeerConnection = new PeerConnection(socket, this.#owner, {
      onFrame: (kind, payload) => this.#onFrame(attempt, kind, payload),
      onFault: (reason, isTls) => (isTls ? reject(attempt, reason) : connection.refuse(reason)),
      onClosed: (reason) => this.#onClosed(attempt, reason),
    });
    const attempt: Attempt = { connection, own, ownBytes, hello: undefined, transcript: undefined, isProven: false };
    this.#attempt = attempt;
  }

  #refused(): void {
    const member = this.#lostMember;
    this.#lostMember = this.#quickAttemptsLeft = 0;
    if (member !== 0) this.#owner.onDown(member);
  }

  #onFrame(attempt: Attempt, kind: number, payload: Uint8Array): void {
    if (kind === linkKind.datagram || kind === linkKind.control) return this.#deliver(attempt, kind, payload);
    if (attempt !== this.#attempt && attempt !== this.#retiring?.attempt) return;
    switch (kind) {
      case linkKind.hello:
        return this.#onHello(attempt, payload);
      case linkKind.proof:
        return this.#onProof(attempt, payload);
      case linkKind.welcome:
        return this.#onWelcome(attempt);
      case linkKind.refusal:
        attempt.problemKind ??= "refused";
        return attempt.connection.end(`refused: ${printable(Buffer.from(payload).toString("utf8"))}`);
      case linkKind.renewal:
        // Only an authenticated node may make this node reconnect without a pause.
        return attempt.connection.isOpen ? this.renew() : attempt.connection.end("renewed within the handshake");
      case linkKind.relink:
        return this.relink();
    }
  }

  /** The parser passes these kinds only after the handshake. A replaced connection still brings its last ones. */
  #deliver({ connection, hello }: Attempt, kind: number, payload: Uint8Array): void {
    const fault =
      kind === linkKind.datagram
        ? this.#owner.onDatagram(hello?.member ?? 0, payload)
        : this.#owner.onControl(this.name, payload);
    if (fault !== undefined) connection.refuse(`sent ${fault}`);
  }

  #onHello(attempt: Attempt, payload: Uint8Array): void {
    const { connection, own } = attempt;
    const hello = attempt.hello === undefined ? decodeHello(payload) : undefined;
    if (hello === undefined) return connection.refuse("sent an invalid hello, or a second one");
    attempt.hello = hello;
    if (!this.#isExpected(hello)) {
      attempt.problemKind = "absent";
      // It would take a proof for a reconnection, and give up the link that works. A joining node does need the proof.
      if (this.#owner.dials(hello.name)) return connection.refuse(this.#otherNodeText(hello));
    }
    const problem = versionProblem(own, hello);
    // The other node finds the same mismatch; it does not matter which one closes first.
    if (problem !== undefined) return reject(attempt, problem);
    const binding = bindingOf(connection.socket);
    const transcript = (attempt.transcript = { diallerHello: attempt.ownBytes, acceptorHello: payload, binding });
    const proofs = this.#owner.secrets.values.map((secret) => proofOf("dialler", secret, transcript));
    connection.post(linkKind.proof, Buffer.concat(proofs));
  }

  #isExpected({ name }: LinkHello): boolean {
    return name === this.name || this.#owner.acceptsAnyName;
  }

  #otherNodeText({ name }: LinkHello): string {
    return `${name} answers at the address of ${this.name}`;
  }

  #onProof(attempt: Attempt, payload: Uint8Array): void {
    const { transcript, connection } = attempt;
    if (transcript === undefined) return connection.refuse("sent a proof before a hello");
    if (provenSecret(payload, "acceptor", this.#owner.secrets.values, transcript) === undefined)
      return reject(attempt, "wrong cluster secret");
    attempt.isProven = true;
  }

  #onWelcome(attempt: Attempt): void {
    const { hello, connection, own } = attempt;
    if (hello === undefined || !attempt.isProven) return connection.refuse("sent a welcome before a proof");
    const refusal =
      this.#owner.refusalOf(own, hello) ?? (this.#isExpected(hello) ? undefined : this.#otherNodeText(hello));
    if (refusal !== undefined) return connection.refuse(refusal);
    connection.open(this.#owner.trafficOf(this.name), isDuplex(own, hello));
    const replaced = this.#retiring?.attempt;
    this.#retiring = undefined;
    replaced?.connection.end("replaced", "draining");
    this.hello = hello;
    this.#lostMember = this.#quickAttemptsLeft = 0;
    this.problem = this.problemKind = undefined;
    this.#owner.outgoingChanged(this, true);
  }

  #onClosed(attempt: Attempt, reason: string): void {
    if (attempt === this.#retiring?.attempt) {
      this.#retiring = undefined;
      this.#lostMember = attempt.hello?.member ?? 0;
      return this.#owner.outgoingChanged(this, false);
    }
    if (attempt !== this.#attempt) return;
    this.#attempt = undefined;
    this.problem = reason;
    this.problemKind = attempt.problemKind;
    const { settings, clock, random, refusals } = this.#owner;
    const wasOpen = this.hello !== undefined && attempt.hello === this.hello;
    if (wasOpen && clock.monotonicMs() - attempt.connection.startedMs >= settings.steadyMs) {
      this.#failures = 0;
      this.#quickAttemptsLeft = quickAttempts;
    }
    if (wasOpen) this.#lostMember = attempt.hello?.member ?? 0;
    const { host, port } = this.address;
    // The other node may have ended the handshake because it is replacing its secrets too.
    if (this.#retiring === undefined)
      refusals.warnIfUnexpected(wasOpen ? "lost the link to a node" : "cannot reach a node", {
        address: `${host}:${port}`,
        name: this.name,
        reason,
      });
    // Half of the wait is random, so that two nodes that lost each other do not retry in step forever.
    const waitMs = Math.min(settings.backoffMsMax, settings.backoffMsMin * 2 ** this.#failures);
    const isQuick = this.#quickAttemptsLeft > 0;
    if (isQuick) this.#quickAttemptsLeft--;
    else this.#failures = Math.min(this.#failures + 1, 20);
    const halfMs = Math.ceil(waitMs / 2);
    this.#cancelWait = clock.setTimer(isQuick ? quickAttemptMs : halfMs + random.below(halfMs + 1), () => this.#dial());
    if (wasOpen) this.#owner.outgoingChanged(this, false);
  }
}
