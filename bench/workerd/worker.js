// The peer of sandboxed actors. `/object/NAME` increases a counter in a Durable Object, and all other paths say hello.
export default {
  fetch(request, env) {
    const [, name] = request.url.split("/object/");
    return name ? env.COUNTERS.get(env.COUNTERS.idFromName(name)).fetch(request.url) : new Response("hello");
  },
};

// The total stays in memory, so the object does less than a durable actor, which writes each step to a disk.
export class Counter {
  total = 0;

  fetch() {
    this.total += 1;
    return new Response(`${this.total}`);
  }
}
