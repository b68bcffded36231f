/** The frame of the page: the signed-in user, the search field, and the view that the URL selects. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { PresentNodes } from "./actions.tsx";
import { CounterView } from "./counter-view.tsx";
import { CustomerView } from "./customer-view.tsx";
import { Dialogs } from "./dialogs.tsx";
import { watch } from "./event-stream.ts";
import {
  clock,
  counterLink,
  linkedCounter,
  linkedPlans,
  linkedPrefix,
  nodeLink,
  plansLink,
  type PrefixRoute,
  prefixLink,
} from "./format.ts";
import { Health } from "./health.tsx";
import { HoldsView } from "./holds.tsx";
import { KeysView } from "./keys-view.tsx";
import { NodesView } from "./nodes-view.tsx";
import type { Overview, UserSection } from "./overview.ts";
import { OverviewView } from "./overview-view.tsx";
import { Breadcrumbs } from "./parts.tsx";
import { PlansView } from "./plans-view.tsx";
import { OwnPart } from "./rights.tsx";
import { RulesView } from "./rules-view.tsx";
import { forgetChanges } from "./sent-changes.ts";
import { hasToken, rememberToken, RequestFailed } from "./server.ts";
import { trimmed } from "./visible-text.ts";

interface Connection {
  /** Sections arrive one by one. */
  readonly overview: Partial<Overview>;
  /** Changes whenever the shown counter changes. */
  readonly counterNews: unknown;
  readonly problem: Error | undefined;
  /** The time since which the node has not answered. Undefined while it answers. */
  readonly lostAtMs: number | undefined;
}

const nothing: Connection = { overview: {}, counterNews: undefined, problem: undefined, lostAtMs: undefined };

/** Returns the current fragment of the URL, and renders again when it changes. */
function useHash(): string {
  const [hash, setHash] = useState(location.hash);
  useEffect(() => {
    const read = (): void => {
      setHash(location.hash);
      window.scrollTo(0, 0);
    };
    window.addEventListener("hashchange", read);
    return () => window.removeEventListener("hashchange", read);
  }, []);
  return hash;
}

/** Subscribes to everything that the page shows, over one connection, because a browser allows only six to one server. */
function useOverview(shown: ReturnType<typeof linkedCounter>): Connection {
  const query = shown && `?database=${shown.database}&counter=${encodeURIComponent(shown.name)}`;
  const [connection, setConnection] = useState(nothing);
  useEffect(() => {
    let heardAtMs = Date.now();
    return watch(`/v1/overview${query ?? ""}`, {
      onEvent: (name, data) =>
        setConnection((now) =>
          name === "counter" ? { ...now, counterNews: data } : { ...now, overview: { ...now.overview, [name]: data } },
        ),
      onProblem(problem) {
        if (problem === undefined) heardAtMs = Date.now();
        setConnection((now) => {
          if (now.problem === problem) return now;
          return { ...now, problem, lostAtMs: problem === undefined ? undefined : (now.lostAtMs ?? heardAtMs) };
        });
      },
    });
  }, [query]);
  return connection;
}

export function App(): JSX.Element {
  const [tokens, setTokens] = useState(0);
  const signIn = (token: string | undefined): void => {
    forgetChanges();
    rememberToken(token);
    setTokens((count) => count + 1);
  };
  // With the key, nothing that one token has shown is left for the next.
  return <Session key={tokens} needsToken={tokens > 0} onToken={signIn} />;
}

interface SessionProps {
  /** True if it is known that the node asks for a token. */
  readonly needsToken: boolean;
  readonly onToken: (token: string | undefined) => void;
}

function Session({ needsToken, onToken }: SessionProps): JSX.Element {
  const hash = useHash();
  const [counter, route] = [linkedCounter(hash), linkedPrefix(hash)];
  const { overview, counterNews, problem, lostAtMs } = useOverview(counter);
  const { user, health, cluster } = overview;
  const isRefused = problem instanceof RequestFailed && problem.code === "UNAUTHENTICATED";
  const isSignedOut = isRefused || (needsToken && user === undefined);
  useEffect(() => {
    const mark = problem !== undefined ? "? " : health === undefined || health.level === "good" ? "" : "! ";
    document.title = isSignedOut ? "Quipu" : `${mark}${cluster === undefined ? "Quipu" : `${cluster.name} – Quipu`}`;
  }, [problem, health?.level, cluster?.name, isSignedOut]);
  const { database = 0 } = counter ?? route ?? linkedCounter(hash, "customer") ?? linkedPlans(hash) ?? {};
  return (
    <>
      <header class="top">
        <a href="#/" class="brand">
          Quipu
        </a>
        {user !== undefined && !isSignedOut && <Tabs route={route} database={database} shown={viewOf(hash)} />}
        {user !== undefined && !isSignedOut && <Search database={database} />}
        {hasToken() && !isSignedOut && (
          <button type="button" class="quiet" onClick={() => onToken(undefined)}>
            Sign out{user === undefined ? "" : ` ${user.name}`}
          </button>
        )}
      </header>
      <main tabIndex={-1}>
        {isSignedOut ? (
          <SignIn problem={hasToken() ? problem : undefined} onToken={onToken} />
        ) : (
          <PresentNodes.Provider value={cluster?.nodes ?? []}>
            {problem !== undefined && <Lost problem={problem} sinceMs={lostAtMs} overview={overview} />}
            <Dialogs>
              <div class={problem === undefined ? "view" : "view stale"}>
                {user === undefined ? (
                  <p class="note">Connecting …</p>
                ) : (
                  // Other rights show other things.
                  <ShownView
                    key={JSON.stringify(user)}
                    {...{ hash, overview, user, counterNews }}
                    isLost={problem !== undefined}
                  />
                )}
              </div>
            </Dialogs>
          </PresentNodes.Provider>
        )}
      </main>
    </>
  );
}

interface ViewProps extends Pick<Connection, "overview" | "counterNews"> {
  readonly hash: string;
  readonly user: UserSection;
  readonly isLost: boolean;
}

function ShownView({ hash, overview, user, counterNews, isLost }: ViewProps): JSX.Element {
  const [counter, customer] = [linkedCounter(hash), linkedCounter(hash, "customer")];
  const [route, view] = [linkedPrefix(hash), viewOf(hash)];
  const { health } = overview;
  if (view === "overview") return <OverviewView {...{ overview, user, isLost }} />;
  return (
    <>
      {health !== undefined && health.level !== "good" && !isLost && <Health health={health} isBeside />}
      {counter && <CounterView key={hash} {...counter} {...{ overview, user }} news={counterNews} />}
      {customer && <CustomerView key={hash} {...customer} {...{ overview, user }} />}
      {route && <PrefixView key={`${route.database} ${route.prefix}`} {...{ route, user }} />}
      {view === "plans" && <PlansView key={hash} database={linkedPlans(hash)?.database ?? 0} user={user} />}
      {view === "holds" && <HoldsView {...{ overview, user }} />}
      {view === "nodes" && <NodesView overview={overview} />}
    </>
  );
}

const viewNames = {
  overview: "Overview",
  plans: "Plans",
  keys: "Keys",
  limits: "Limits",
  rules: "Rules",
  holds: "Holds",
  nodes: "Nodes",
} as const;

type View = keyof typeof viewNames;

/** Returns the view that a URL fragment names. Undefined for a counter or a customer, which have no tab. */
function viewOf(hash: string): View | undefined {
  if ((linkedCounter(hash) ?? linkedCounter(hash, "customer")) !== undefined) return undefined;
  if (linkedPlans(hash) !== undefined) return "plans";
  return linkedPrefix(hash)?.view ?? (["holds", "nodes"] as const).find((view) => hash === `#/${view}`) ?? "overview";
}

/** The links to the views. Those of keys keep the chosen prefix. */
function Tabs({
  route,
  database,
  shown,
}: {
  readonly route: PrefixRoute | undefined;
  readonly database: number;
  readonly shown: View | undefined;
}): JSX.Element {
  const linkOf = (view: View): string => {
    if (view === "overview") return "#/";
    if (view === "plans") return plansLink(database);
    return view === "holds" || view === "nodes" ? `#/${view}` : prefixLink({ database: 0, prefix: "", ...route, view });
  };
  return (
    <nav class="tabs" aria-label="Views">
      {(Object.keys(viewNames) as View[]).map((view) => (
        <a key={view} href={linkOf(view)} aria-current={view === shown && "page"}>
          {viewNames[view]}
        </a>
      ))}
    </nav>
  );
}

function PrefixView({ route, user }: { readonly route: PrefixRoute; readonly user: UserSection }): JSX.Element {
  const open = (event: SubmitEvent): void => {
    event.preventDefault();
    const { prefix, database } = Object.fromEntries(new FormData(event.currentTarget as HTMLFormElement));
    if (typeof prefix === "string") location.hash = prefixLink({ ...route, prefix, database: Number(database) });
  };
  return (
    <>
      <Breadcrumbs route={route} />
      <h1>{viewNames[route.view]}</h1>
      <form class="filter" onSubmit={open}>
        <label>
          <span class="note">Prefix</span>
          <input name="prefix" defaultValue={route.prefix} autocomplete="off" autocapitalize="off" />
        </label>
        <label>
          <span class="note">Database</span>
          <input name="database" type="number" min={0} max={15} defaultValue={String(route.database)} />
        </label>
        <button type="submit">Show</button>
      </form>
      <OwnPart user={user} prefix={route.prefix} />
      {route.view === "rules" ? <RulesView route={route} user={user} /> : <KeysView route={route} user={user} />}
    </>
  );
}

function Search({ database }: { readonly database: number }): JSX.Element {
  const open = (event: SubmitEvent): void => {
    event.preventDefault();
    const key = new FormData(event.currentTarget as HTMLFormElement).get("key");
    if (typeof key === "string" && trimmed(key) !== "") location.hash = counterLink(database, trimmed(key));
  };
  return (
    <form role="search" onSubmit={open}>
      <input
        type="search"
        name="key"
        placeholder="Customer or counter"
        aria-label="Customer or counter name"
        autocomplete="off"
      />
    </form>
  );
}

function SignIn({
  problem,
  onToken,
}: {
  readonly problem: Error | undefined;
  readonly onToken: (token: string) => void;
}): JSX.Element {
  const send = (event: SubmitEvent): void => {
    event.preventDefault();
    const token = new FormData(event.currentTarget as HTMLFormElement).get("token");
    if (typeof token === "string" && token !== "") onToken(trimmed(token));
  };
  return (
    <form class="sign-in" onSubmit={send}>
      <h1>Sign in</h1>
      <label for="token">Token</label>
      <input id="token" name="token" type="password" autocomplete="current-password" required autofocus />
      {problem === undefined && hasToken() && <p class="note">Checking the token …</p>}
      {problem !== undefined && <p role="alert">{signInProblem(problem)}</p>}
      <button type="submit">Sign in</button>
      <p class="note">
        The admin token is in the file set by <code>--admin-secret-file</code> on the server. For other users,{" "}
        <code>quipu user add</code> prints a token. Your token is stored only in this tab.
      </p>
    </form>
  );
}

function signInProblem(problem: Error): string {
  if (!(problem instanceof RequestFailed)) return "The node is not responding, so the token could not be checked.";
  return `This token ${problem.code === "UNAUTHENTICATED" ? "was rejected" : "could not be checked"}: ${problem.message}.`;
}

function Lost({
  problem,
  sinceMs,
  overview: { cluster },
}: {
  readonly problem: Error;
  readonly sinceMs: number | undefined;
  readonly overview: Partial<Overview>;
}): JSX.Element {
  const others = (cluster?.nodes ?? []).filter(
    ({ name, http, isReachable }) => name !== cluster?.name && isReachable && http,
  );
  return (
    <div class="lost" role="alert">
      <p>
        This node is not responding{sinceMs === undefined ? "" : ` (since ${clock(sinceMs)})`}. Retrying.
        {cluster !== undefined && " The figures below are from before then."}
        {problem instanceof RequestFailed ? ` Last error: ${problem.message}.` : ""}
      </p>
      {others.length > 0 && (
        <p>
          Open another node:{" "}
          {others.map(({ name, http }) => (
            <a key={name} href={nodeLink(http)}>
              {name}
            </a>
          ))}
        </p>
      )}
    </div>
  );
}
