export default function handler(request, response) {
  response.send(request.headers["x-forwarded-proto"]);
}
