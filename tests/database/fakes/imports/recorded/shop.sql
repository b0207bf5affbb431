--
-- PostgreSQL database dump
--

\restrict key

-- Dumped from database version 17.12 (Debian 17.12-0+deb13u1)
-- Dumped by pg_dump version 17.12 (Debian 17.12-0+deb13u1)

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET transaction_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

SET default_tablespace = '';

SET default_table_access_method = heap;

--
-- Name: Köln 100%; Type: TABLE; Schema: public; Owner: postgres
--

CREATE TABLE public."Köln 100%" (
    id integer
);


ALTER TABLE public."Köln 100%" OWNER TO postgres;

--
-- Name: orders; Type: TABLE; Schema: public; Owner: postgres
--

CREATE TABLE public.orders (
    note text
);


ALTER TABLE public.orders OWNER TO postgres;

--
-- Name: returns; Type: TABLE; Schema: public; Owner: postgres
--

CREATE TABLE public.returns (
    id integer
);


ALTER TABLE public.returns OWNER TO postgres;

--
-- Data for Name: Köln 100%; Type: TABLE DATA; Schema: public; Owner: postgres
--

COPY public."Köln 100%" (id) FROM stdin;
1
\.


--
-- Data for Name: orders; Type: TABLE DATA; Schema: public; Owner: postgres
--

COPY public.orders (note) FROM stdin;
one
\\.

\.


--
-- Data for Name: returns; Type: TABLE DATA; Schema: public; Owner: postgres
--

COPY public.returns (id) FROM stdin;
\.


--
-- PostgreSQL database dump complete
--

\unrestrict key

