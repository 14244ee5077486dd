export function getServerSideProps() {
  return { props: { secret: process.env.SECRET } };
}

export default function Home({ secret }) {
  return secret;
}
