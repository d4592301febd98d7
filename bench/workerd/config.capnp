# One isolate with `worker.js`. The benchmark sets the address of the socket.
using Workerd = import "/workerd/workerd.capnp";

const config :Workerd.Config = (
  sockets = [(name = "http", http = (), service = "bench")],
  services = [(
    name = "bench",
    worker = (
      compatibilityDate = "2026-01-01",
      modules = [(name = "worker.js", esModule = embed "worker.js")],
      bindings = [(name = "COUNTERS", durableObjectNamespace = "Counter")],
      durableObjectNamespaces = [(className = "Counter", uniqueKey = "counters", preventEviction = true)],
      durableObjectStorage = (inMemory = void),
    ),
  )],
);
