export default function fail() {
  throw new Error("planned failure");
}
