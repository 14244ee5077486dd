// Replaces routes/index.js of the generated Express service.

const router = require("express").Router();
const { version } = require("../package.json");
const copy = require("node:crypto").randomUUID();

router.get("/", (request, response) => response.json({ version, copy }));
router.get("/health", (request, response) => response.end());
router.all("/charge", (request, response) => response.json({ charged: version }));
router.get("/variables", (request, response) => response.json(process.env));
// Increments a counter in the Redis of `--uses redis`.
router.get("/count", (request, response) => {
  const redis = require("node:net").connect(Number(process.env.REDIS_PORT), process.env.REDIS_HOST);
  redis.on("error", () => response.sendStatus(502));
  redis.once("data", (reply) => {
    redis.end();
    response.json(Number(String(reply).slice(1)));
  });
  redis.write("INCR count\r\n");
});
// Blocks the event loop as a long computation does, without using the CPU. Without `ms`, it never ends.
router.all("/block", (request, response) => {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(request.query.ms ?? Infinity));
  response.json({ version, copy });
});
router.post("/exit", (request, response) => response.end(() => process.exit(0)));
// Takes 400 MB, which is more than the scenarios allow.
router.post("/leak", (request, response) => response.end(() => {
  global.leak = Array.from({ length: 50 }, () => new Array(1_000_000).fill(0.5));
}));

module.exports = router;
