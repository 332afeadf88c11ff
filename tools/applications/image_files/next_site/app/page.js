// The page is rendered for each request, so that it shows the variable of the container.
export const dynamic = "force-dynamic";

export default function Page() {
  return <h1>{`Release ${process.env.RELEASE}`}</h1>;
}
